//! `#[derive(Refusal)]`, which lets callers receive an error type.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Attribute, Data, DeriveInput, Error, Field, Fields, LitInt};

use crate::codec::codec;

const DEFAULT_STATUS: u16 = 400;

pub(crate) fn expand(DeriveInput { ident, attrs, data, .. }: &DeriveInput) -> syn::Result<TokenStream> {
    let default = declared_status(attrs)?.unwrap_or(DEFAULT_STATUS);
    let mut arms = Vec::new();
    let mut sources = Vec::new();
    if let Data::Enum(data) = data {
        for variant in &data.variants {
            let name = &variant.ident;
            let source = source_field(&variant.fields);
            sources.extend(source.map(|field| &field.ty));
            if let Some(status) = declared_status(&variant.attrs)? {
                arms.push(quote! { Self::#name { .. } => #status });
            } else if source.is_some() {
                let member = variant.fields.members();
                arms.push(quote! {
                    Self::#name { #(#member: source)* } => __outpost::http_status_of(source).unwrap_or(#default)
                });
            }
        }
    }
    let codec = codec(ident);
    Ok(quote! {
        const _: () = {
            use ::outpost::codegen::service as __outpost;

            #[automatically_derived]
            impl ::outpost::Refusal for #ident {
                const CODEC: __outpost::Codec<Self> = #codec;

                #[allow(unreachable_patterns)]
                fn http_status(&self) -> u16 {
                    match self {
                        #(#arms,)*
                        _ => #default,
                    }
                }

                fn from_source(error: ::outpost::BoxError) -> ::core::result::Result<Self, ::outpost::BoxError> {
                    ::core::result::Result::Err(error)
                        #(.or_else(|error| __outpost::take::<#sources>(error).map(Self::from)))*
                }
            }

            ::outpost::codegen::inventory::submit!(__outpost::RefusalType(__outpost::recognize::<#ident>));
        };
    })
}

/// Returns a variant's only field if it has thiserror's `#[from]` attribute.
fn source_field(fields: &Fields) -> Option<&Field> {
    let field = fields.iter().next()?;
    let is_source = field.attrs.iter().any(|attribute| attribute.path().is_ident("from"));
    (is_source && fields.len() == 1).then_some(field)
}

fn declared_status(attributes: &[Attribute]) -> syn::Result<Option<u16>> {
    let mut status = None;
    for attribute in attributes.iter().filter(|attribute| attribute.path().is_ident("refusal")) {
        attribute.parse_nested_meta(|option| {
            if !option.path.is_ident("status") {
                return Err(option.error("unknown option; expected an HTTP status, as in `status = 404`"));
            }
            let literal: LitInt = option.value()?.parse()?;
            let number = literal.base10_parse()?;
            if !(400..=499).contains(&number) {
                let message =
                    "the status of a refusal must be between 400 and 499; for a server error, return a failure";
                return Err(Error::new_spanned(literal, message));
            }
            status = Some(number);
            Ok(())
        })?;
    }
    Ok(status)
}
