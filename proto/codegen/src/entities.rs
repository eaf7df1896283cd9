//! Generates the `KeyedFoo` trait for an entity service, and an implementation of tonic's service trait on top of it.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{File, Ident, Item, parse_quote};

use crate::handle::{GeneratedNames, Method, ReplyTypes, key_accessor};

/// Generates the `KeyedFoo` trait and its adapter, to be added to tonic's server module.
///
/// Every method must take a single request, and methods that have a key must be unary.
pub(crate) fn items(generated: &GeneratedNames, methods: &[Method]) -> Vec<Item> {
    let GeneratedNames { service, service_trait, keyed_trait: keyed, handle_mod, handle, .. } = generated;
    let mut names = Vec::new();
    let mut declared = Vec::new();
    let mut served = Vec::new();
    for (index, method) in (0_u16..).zip(methods) {
        let Method { ident, path, docs, request, response, options, .. } = method;
        let name = path.rsplit('/').next();
        let (field, key) = key_accessor(&options.key, &quote!(request));
        names.push(quote! { (#name, #field) });
        if options.key.is_empty() {
            declared.push(keyless_declaration(method));
            served.push(keyless_adapter(keyed, method));
            continue;
        }
        let mutable = (!options.reads).then(|| quote!(mut));
        let parameter = match &method.reply {
            Some(ReplyTypes { request, response, .. }) => quote!(reply: ::outpost::Reply<#request, #response>),
            None => quote!(request: #request),
        };
        declared.push(quote! {
            #(#docs)*
            fn #ident(
                &self,
                entity: &#mutable ::outpost::Entity<Self::State>,
                #parameter,
            ) -> impl std::future::Future<Output = std::result::Result<#response, tonic::Status>> + std::marker::Send;
        });
        let receiver = receiver(method);
        let call = if options.reads {
            quote!(::outpost::codegen::read_entity)
        } else {
            quote!(::outpost::codegen::write_entity)
        };
        let decode = if method.reply.is_some() { quote!(::outpost::Reply::decode) } else { quote!(Ok) };
        served.push(quote! {
            async fn #ident(#receiver, request: tonic::Request<#request>) -> ::outpost::codegen::CallResult<#response> {
                #call(&self, &OUTPOST_ENTITIES, #index, request, |request| #key, #decode, <M as #keyed>::#ident).await
            }
        });
    }
    let file: File = parse_quote! {
        /// Generated trait containing the service's methods, which receive the entity for the request's key.
        ///
        /// A method that takes `&mut Entity` has exclusive access to the entity and runs to completion even if the
        /// caller cancels the call. Returning `Ok` commits its changes, and returning `Err` rolls them back.
        /// If the entity is durable, a call with an `Idempotency-Key` or `outpost-call-id` header takes effect only
        /// once, and a retry receives the original response.
        ///
        /// Methods marked `idempotency_level = NO_SIDE_EFFECTS` take `&Entity` and can run concurrently.
        ///
        /// Methods marked `keyless = ANY` receive no entity, and typically read entities through `Queries`. They are
        /// not transactions, and are cancelled along with the call.
        pub trait #keyed: ::std::marker::Send + ::std::marker::Sync + 'static {
            /// The state stored for each entity.
            type State: ::outpost::EntityState;
            #(#declared)*
        }

        const OUTPOST_ENTITIES: ::outpost::codegen::EntityService = ::outpost::codegen::EntityService {
            name: #service,
            descriptors: <super::#handle_mod::#handle as ::outpost::Handle>::descriptors,
            methods: &[#(#names),*],
        };

        #[allow(clippy::needless_borrow)]
        #[async_trait]
        impl<T: ::outpost::EntityState, M: #keyed<State = T>> #service_trait for ::outpost::codegen::KeyedService<M, T> {
            #(#served)*
        }
    };
    [file.items, vec![entity_server(generated)]].concat()
}

/// Generates the impl through which `Module::entities` finds the server for a type that implements `KeyedFoo`.
fn entity_server(GeneratedNames { server, keyed_trait, handle_mod, handle, .. }: &GeneratedNames) -> Item {
    parse_quote! {
        impl<M: #keyed_trait> ::outpost::codegen::EntityServer<super::#handle_mod::#handle, M, M::State>
            for ::outpost::codegen::GeneratedServers
        {
            type Server = #server<::outpost::codegen::KeyedService<M, M::State>>;

            fn server(service: ::outpost::codegen::KeyedService<M, M::State>) -> Self::Server {
                #server::new(service)
            }
        }
    }
}

fn receiver(method: &Method) -> TokenStream {
    if method.takes_arc { quote!(self: ::std::sync::Arc<Self>) } else { quote!(&self) }
}

/// Generates the declaration of a keyless method in the `KeyedFoo` trait.
fn keyless_declaration(method: &Method) -> TokenStream {
    let Method { ident, docs, request, .. } = method;
    let response = method.local_response();
    quote! {
        #(#docs)*
        fn #ident(
            &self,
            request: #request,
        ) -> impl std::future::Future<Output = std::result::Result<#response, tonic::Status>> + std::marker::Send;
    }
}

/// Generates the items of tonic's service trait that forward a keyless method to the `KeyedFoo` trait.
fn keyless_adapter(keyed: &Ident, method: &Method) -> TokenStream {
    let Method { ident, request, stream_type, .. } = method;
    let receiver = receiver(method);
    let response = method.local_response();
    let stream_type = stream_type.as_ref().map(|name| quote! { type #name = #response; });
    quote! {
        #stream_type
        async fn #ident(#receiver, request: tonic::Request<#request>) -> ::outpost::codegen::CallResult<#response> {
            let methods = ::outpost::codegen::KeyedService::<M, T>::methods(&self);
            <M as #keyed>::#ident(methods, request.into_inner()).await.map(::tonic::Response::new)
        }
    }
}
