//! Generates what callers use: a struct for each method's arguments, the handle and the `Call` constructors.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote};
use syn::Ident;

use super::model::{Argument, Method, Resume, Service, method_id};
use crate::codec::{codec, codec_arguments};

/// Generates the types that are visible next to the `impl` block.
pub(super) fn types(service: &Service) -> TokenStream {
    let Service { ident, docs, .. } = service;
    let handle = service.item("Handle");
    let call = service.item("Call");
    let handle_docs = format!(" Calls the `{ident}` service, wherever its module is running. Cheap to clone.");
    let call_docs = format!(" Creates calls to `{ident}` for a `JobQueue`, an `Outbox` or a reminder.");
    let args = service.methods.iter().map(|method| args_struct(service, method));
    quote! {
        #[doc = #handle_docs]
        ///
        #(#docs)*
        #[derive(::core::clone::Clone, ::core::fmt::Debug)]
        pub struct #handle(::outpost::codegen::Route);

        #[doc = #call_docs]
        #[derive(::core::fmt::Debug)]
        pub struct #call;

        #(#args)*
    }
}

/// Returns the arguments whose types are parameters of the struct, along with the names of those parameters.
///
/// Deriving traits for a generic struct cannot fail, so a type that lacks one is reported once, by [`args_impls`]. A
/// serde attribute such as `with` needs the concrete type.
fn type_parameters(method: &Method) -> (Vec<Ident>, Vec<&Argument>) {
    let generic = method.arguments().into_iter().filter(|argument| argument.serde_attributes.is_empty());
    generic.enumerate().map(|(index, argument)| (format_ident!("Arg{index}"), argument)).unzip()
}

fn is_customized(method: &Method) -> bool {
    method.arguments().iter().any(|argument| !argument.serde_attributes.is_empty())
}

fn args_struct(service: &Service, method: &Method) -> TokenStream {
    let name = service.args(method);
    let docs = format!(" The arguments of `{}::{}`.", service.ident, method.ident);
    let (parameters, generic) = type_parameters(method);
    let defaults = generic.iter().map(|argument| &argument.ty);
    let mut unused = parameters.iter();
    let mut fields = Vec::new();
    for Argument { field, ty, serde_attributes, .. } in method.arguments() {
        let parameter = if serde_attributes.is_empty() { unused.next() } else { None };
        let ty = parameter.map_or_else(|| quote!(#ty), |parameter| quote!(#parameter));
        fields.push(quote! { #(#serde_attributes)* pub #field: #ty });
    }
    let mut attributes = Vec::new();
    if !is_customized(method) {
        attributes.push(quote! { #[derive(::core::cmp::PartialEq)] });
    }
    if !is_customized(method) || method.options.resume.is_some() {
        attributes.push(quote! { #[derive(::core::clone::Clone)] });
    }
    if method.options.is_subscriber {
        attributes.push(quote! { #[serde(transparent)] });
    }
    if method.reply().is_some() {
        attributes.push(quote! { #[doc(hidden)] });
    }
    quote! {
        #[doc = #docs]
        #[derive(::core::fmt::Debug, ::outpost::codegen::serde::Serialize, ::outpost::codegen::serde::Deserialize)]
        #[serde(crate = "::outpost::codegen::serde")]
        #(#attributes)*
        #[allow(missing_docs, private_interfaces)]
        pub struct #name<#(#parameters = #defaults),*> {
            #(#fields),*
        }
    }
}

/// Generates the impls for the types from [`types`].
pub(super) fn impls(service: &Service) -> TokenStream {
    let name = &service.name;
    let handle = service.item("Handle");
    let call = service.item("Call");
    let mut items = Vec::new();
    let mut handle_methods = Vec::new();
    let mut constructors = Vec::new();
    for method in &service.methods {
        items.push(args_impls(service, method));
        // Only Outpost calls a reply method.
        if method.reply().is_some() {
            constructors.extend((!method.options.is_retired).then(|| reply_constructor(method)));
            continue;
        }
        handle_methods.push(handle_method(service, method));
        // Nobody would see the result of a stored read, and a retired method must not get any new stored calls.
        if method.output.item.is_none() && !method.is_read_only() && !method.options.is_retired {
            let id = method_id(&method.path);
            items.push(quote! { impl ::outpost::codegen::HasMethod<#id> for #handle {} });
            constructors.push(constructor(service, method));
        }
    }
    quote! {
        impl ::outpost::Handle for #handle {
            const SERVICE: &'static str = #name;

            fn from_route(route: ::outpost::codegen::Route) -> Self {
                Self(route)
            }

            fn route_of(handle: &Self) -> &::outpost::codegen::Route {
                &handle.0
            }

            fn descriptors() -> ::core::option::Option<&'static [u8]> {
                ::core::option::Option::Some(<Self as __outpost::RustService>::definition().descriptors())
            }
        }

        impl #handle {
            #(#handle_methods)*
        }

        impl #call {
            #(#constructors)*
        }

        #(#items)*
    }
}

fn args_impls(service: &Service, method: &Method) -> TokenStream {
    let Method { path, options, output, .. } = method;
    let name = service.args(method);
    let id = method_id(path);
    let form = if options.is_subscriber {
        quote!(Event)
    } else if is_customized(method) {
        quote!(Customized)
    } else {
        quote!(Plain)
    };
    let (parameters, generic) = type_parameters(method);
    let types = generic.iter().map(|argument| &argument.ty);
    let codec_arguments = codec_arguments(&name);
    let message = output.message();
    let response_codec = codec(message);
    let subscribes = options.is_subscriber.then(|| subscribes_impl(&name, method));
    quote! {
        impl ::outpost::MethodArgs for #name {
            const PATH: &'static str = #path;
            const ID: u32 = #id;
            const FORM: __outpost::ArgsForm = __outpost::ArgsForm::#form;
            const CODEC: __outpost::Codec<Self> = {
                const fn service_arguments<#(#parameters: __outpost::Value),*>(
                    is_checked: bool,
                    equals: __outpost::Equals<#name<#(#parameters),*>>,
                ) -> __outpost::Codec<#name<#(#parameters),*>> {
                    __outpost::codec(is_checked, equals)
                }
                service_arguments::<#(#types),*>(#codec_arguments)
            };
        }

        impl __outpost::Returns<#message> for #name {
            const RESPONSE: __outpost::Codec<#message> = #response_codec;
        }

        impl __outpost::Decode for #name {
            fn from_wire(bytes: ::outpost::codegen::Bytes) -> ::core::result::Result<Self, ::outpost::Status> {
                ::core::result::Result::Ok(<__outpost::JsonRequest<Self> as __outpost::Decode>::from_wire(bytes)?.args)
            }
        }

        #subscribes
    }
}

fn subscribes_impl(name: &Ident, method: &Method) -> TokenStream {
    let Argument { ident, field, ty, .. } = method.arguments()[0];
    let key = match &method.options.event_key {
        Some(key) => quote! { ::core::option::Option::Some(::outpost::Key::new(&#key)) },
        None => quote! { ::core::option::Option::None },
    };
    quote! {
        impl __outpost::Subscribes<#ty> for #name {
            fn request(#ident: #ty) -> __outpost::JsonRequest<Self> {
                __outpost::JsonRequest::new(#key, Self { #field: #ident })
            }
        }
    }
}

/// Returns the parameters that callers pass, and an expression that makes a request of them.
fn request(service: &Service, method: &Method) -> (Vec<TokenStream>, TokenStream) {
    let name = service.args(method);
    let mut parameters = Vec::new();
    let mut key = quote! { ::core::option::Option::None };
    if method.has_key() {
        // Hygiene keeps this apart from an argument with the same name.
        let ident = Ident::new("key", Span::mixed_site());
        parameters.push(quote! { #ident: impl ::outpost::AsKey });
        key = quote! { ::core::option::Option::Some(::outpost::Key::new(&#ident)) };
    }
    let mut fields = Vec::new();
    for Argument { field, ty, .. } in method.arguments() {
        parameters.push(quote! { #field: #ty });
        fields.push(field);
    }
    (parameters, quote! { __outpost::JsonRequest::new(#key, #name { #(#fields),* }) })
}

fn handle_method(service: &Service, method: &Method) -> TokenStream {
    let Method { ident, docs, options, output, .. } = method;
    let (parameters, request) = request(service, method);
    let value = &output.value;
    let refusal = output.refusal();
    let refusal_codec = output.refusal_codec();
    let arguments = quote! { &self.0, #request, <dyn __OutpostLocal as __OutpostLocal>::#ident, &#refusal_codec };
    let call = match (&output.item, &options.resume) {
        (None, _) => quote! {
            let mut request = __outpost::Request::new(#request);
            let call = __outpost::begin::<dyn __OutpostLocal, _>(&self.0, &mut request).map_err(::outpost::ServiceError::Failed)?;
            let response = match call.local::<dyn __OutpostLocal>() {
                ::core::option::Option::Some(service) => call.direct(|| __OutpostLocal::#ident(service, request)).await,
                ::core::option::Option::None => call.message(request, <dyn __OutpostLocal as __OutpostLocal>::#ident).await,
            };
            match response {
                ::core::result::Result::Ok(response) => ::core::result::Result::Ok(response.into_inner().0),
                ::core::result::Result::Err(status) => ::core::result::Result::Err((#refusal_codec).error_of(status)),
            }
        },
        (Some(_), None) => quote! { __outpost::open_stream(#arguments).await },
        (Some(_), Some(Resume { argument, position })) => {
            let request = Ident::new("request", Span::mixed_site());
            quote! {
                __outpost::open_resumed_stream(#arguments, |#request, item| {
                    #request.args.#argument = ::core::convert::Into::into(::core::clone::Clone::clone(&#position));
                }).await
            }
        }
    };
    let deprecated = options.is_retired.then(|| quote! { #[deprecated = "this method has been retired"] });
    quote! {
        #(#docs)*
        #deprecated
        pub async fn #ident(&self, #(#parameters),*) -> ::core::result::Result<#value, ::outpost::ServiceError<#refusal>> {
            #call
        }
    }
}

fn constructor(service: &Service, method: &Method) -> TokenStream {
    let Method { ident, docs, path, output, .. } = method;
    let (parameters, request) = request(service, method);
    let args = service.args(method);
    let value = &output.value;
    let id = method_id(path);
    quote! {
        #(#docs)*
        pub fn #ident(#(#parameters),*) -> ::outpost::Call<#args, #value, #id> {
            ::outpost::Call::of_rust_method(#request).typed()
        }
    }
}

fn reply_constructor(method: &Method) -> TokenStream {
    let Method { ident, path, options, .. } = method;
    let (request, response) = method.reply().expect("the caller has checked that this is a reply method");
    let id = match options.reply_to.as_deref() {
        None => quote! { { <#request as ::outpost::MethodArgs>::ID } },
        Some("*") => quote!(0),
        Some(target) => {
            let id = method_id(target);
            quote!(#id)
        }
    };
    quote! {
        /// Identifies this reply method. Pass the function itself to `Call::reply_to`.
        pub fn #ident() -> ::outpost::ReplyMethod<#request, #response, #id> {
            ::outpost::ReplyMethod::new(#path)
        }
    }
}
