//! Recognizes types by their spelling, which is all that a macro can see of them.

use proc_macro2::{Group, TokenStream, TokenTree};
use quote::ToTokens as _;
use syn::{Error, GenericArgument, Path, PathArguments, Type, parse_quote, visit::Visit};

use super::model::Output;

fn path(ty: &Type) -> Option<&Path> {
    match ty {
        Type::Path(path) if path.qself.is_none() => Some(&path.path),
        // A type that comes from a `macro_rules!` macro is wrapped in an invisible group.
        Type::Group(group) => path(&group.elem),
        _ => None,
    }
}

/// Returns the type arguments of `ty` if its last segment is `name`.
pub(super) fn arguments_of<'a>(ty: &'a Type, name: &str) -> Option<Vec<&'a Type>> {
    let last = path(ty)?.segments.last().filter(|segment| segment.ident == name)?;
    let mut types = Vec::new();
    if let PathArguments::AngleBracketed(arguments) = &last.arguments {
        for argument in &arguments.args {
            if let GenericArgument::Type(ty) = argument {
                types.push(ty);
            }
        }
    }
    Some(types)
}

/// Returns the type arguments of `ty` if it is spelled `NAME` or `outpost::NAME`.
pub(super) fn outpost_type<'a>(ty: &'a Type, name: &str) -> Option<Vec<&'a Type>> {
    let segments = &path(ty)?.segments;
    if segments.len() == 1 || segments[0].ident == "outpost" { arguments_of(ty, name) } else { None }
}

/// Splits a return type into its value and its refusal.
pub(super) fn output(declared: Type) -> Output {
    let (value, refusal) = match arguments_of(&declared, "Result").as_deref() {
        None => (declared.clone(), None),
        Some(&[value, error]) => (value.clone(), Some(refusal_in(error))),
        Some(&[value]) if path(&declared).is_some_and(|path| path.segments[0].ident == "outpost") => {
            (value.clone(), Some(parse_quote!(::core::convert::Infallible)))
        }
        Some(arguments) => {
            let value = arguments.first().map_or_else(|| parse_quote!(()), |value| (*value).clone());
            (value, Some(parse_quote!(<#declared as ::outpost::codegen::service::ResultAlias>::Refusal)))
        }
    };
    let item = outpost_type(&value, "Streaming").and_then(|arguments| Some((*arguments.first()?).clone()));
    Output { declared, value, item, refusal }
}

/// Returns the refusal type for the `E` of a `Result<T, E>`.
fn refusal_in(error: &Type) -> Type {
    let is_outposts = path(error).is_some_and(|path| path.segments[0].ident == "outpost");
    let wrapped = arguments_of(error, "Error").or_else(|| arguments_of(error, "ServiceError"));
    match wrapped.as_deref() {
        Some(&[refusal]) => refusal.clone(),
        Some([]) if is_outposts => parse_quote!(::core::convert::Infallible),
        _ if ["Status", "BoxError", "Box"].iter().any(|name| arguments_of(error, name).is_some()) => {
            parse_quote!(::core::convert::Infallible)
        }
        _ => error.clone(),
    }
}

/// Returns an error if a value of type `ty` could not be moved to another node.
pub(super) fn check_owned(ty: &Type) -> syn::Result<()> {
    struct Finder(Option<Error>);

    impl Visit<'_> for Finder {
        fn visit_type_reference(&mut self, reference: &syn::TypeReference) {
            let owned = match &*reference.elem {
                Type::Slice(_) => "a `Vec`",
                ty if arguments_of(ty, "str").is_some() => "a `String`",
                _ => "an owned value",
            };
            let message = format!("a reference cannot be sent to another node; use {owned}");
            self.0.get_or_insert(Error::new_spanned(reference, message));
        }

        fn visit_type_impl_trait(&mut self, ty: &syn::TypeImplTrait) {
            let message = "`impl Trait` cannot be sent to another node; use a concrete type, or return a stream as \
                           `outpost::Streaming<T>`";
            self.0.get_or_insert(Error::new_spanned(ty, message));
        }

        fn visit_lifetime(&mut self, lifetime: &syn::Lifetime) {
            if lifetime.ident != "static" {
                let message = "a borrowed value cannot be sent to another node; use an owned type";
                self.0.get_or_insert(Error::new_spanned(lifetime, message));
            }
        }
    }

    let mut finder = Finder(None);
    finder.visit_type(ty);
    finder.0.map_or(Ok(()), Err)
}

/// Replaces `Self` in `ty`, so that it can be used outside of the `impl` block.
pub(super) fn without_self(ty: &Type, service: &Type) -> Type {
    syn::parse2(replace_self(ty.to_token_stream(), service)).unwrap_or_else(|_| ty.clone())
}

fn replace_self(tokens: TokenStream, service: &Type) -> TokenStream {
    let mut replaced = TokenStream::new();
    for token in tokens {
        match token {
            TokenTree::Ident(ident) if ident == "Self" => service.to_tokens(&mut replaced),
            TokenTree::Group(group) => {
                let mut inner = Group::new(group.delimiter(), replace_self(group.stream(), service));
                inner.set_span(group.span());
                inner.to_tokens(&mut replaced);
            }
            token => token.to_tokens(&mut replaced),
        }
    }
    replaced
}

/// Formats a type as it is usually written, without the spaces that the compiler puts between tokens.
pub(super) fn display(ty: &Type) -> String {
    ty.to_token_stream().to_string().split_whitespace().collect::<String>().replace(',', ", ").replace(';', "; ")
}
