//! Generates the second trait of a service whose keys are entities, and tonic's trait in terms of it.

use quote::{format_ident, quote};
use syn::{File, Ident, Item, parse_quote};

use crate::handle::{Method, key_of};

/// Returns the items for the server's module. All methods must be unary, and have a key.
pub(crate) fn items(service: &str, service_trait: &Ident, methods: &[Method]) -> Vec<Item> {
    let (keyed, reminder) = (format_ident!("Keyed{service_trait}"), format_ident!("{service_trait}Reminder"));
    let (mut names, mut declared, mut served, mut reminders) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for (index, method) in (0_u16..).zip(methods) {
        let Method { ident, path, docs, request, response, options, takes_arc, .. } = method;
        let (name, (field, key)) = (path.rsplit('/').next(), key_of(&options.key, &quote!(request)));
        names.push(quote! { (#name, #field) });
        let mutable = (!options.reads).then(|| quote!(mut));
        declared.push(quote! {
            #(#docs)*
            fn #ident(
                &self,
                entity: &#mutable ::outpost::Entity<Self::State>,
                request: #request,
            ) -> impl ::std::future::Future<Output = ::std::result::Result<#response, ::tonic::Status>> + ::std::marker::Send;
        });
        let run = |entity| {
            quote! { visit.run(::std::pin::pin!(<M as #keyed>::#ident(::outpost::Keyed::methods(&self), #entity, request.into_inner()))).await }
        };
        let (read, write) = (run(quote!(&entity)), run(quote!(turn.entity())));
        let turn = match options.reads {
            true => quote! { let entity = visit.read().await?; let answer = #read; },
            false => quote! {
                let mut turn = visit.write(request.metadata()).await?;
                let answer = #write;
                turn.end(answer.as_ref().err()).await?;
            },
        };
        let receiver = if *takes_arc { quote!(self: ::std::sync::Arc<Self>) } else { quote!(&self) };
        let (_, wrapped_key) = key_of(&options.key, &quote!(request.get_ref()));
        served.push(quote! {
            async fn #ident(#receiver, request: ::tonic::Request<#request>) -> ::std::result::Result<::tonic::Response<#response>, ::tonic::Status> {
                let visit = ::outpost::Keyed::visit(&self, &OUTPOST_ENTITIES, #index, #wrapped_key).await?;
                #turn
                answer.map(::tonic::Response::new)
            }
        });
        reminders.extend((!options.reads).then(|| {
            quote! {
                /// Returns a reminder that calls this method. The request must have the entity's own key.
                pub fn #ident(request: &#request) -> ::outpost::Reminder {
                    ::outpost::Reminder::new(#path, #key, request)
                }
            }
        }));
    }
    let file: File = parse_quote! {
        /// The methods of the service, each with the entity of its key. One method at a time gets `&mut` of an entity.
        /// Methods with `idempotency_level = NO_SIDE_EFFECTS` get `&`, and run together.
        pub trait #keyed: ::std::marker::Send + ::std::marker::Sync + 'static {
            /// The state of one key.
            type State: ::outpost::EntityState;
            #(#declared)*
        }

        /// The methods that an entity can be reminded by.
        #[derive(Debug)]
        pub struct #reminder;

        impl #reminder {
            #(#reminders)*
        }

        const OUTPOST_ENTITIES: ::outpost::codegen::EntityService = ::outpost::codegen::EntityService { name: #service, methods: &[#(#names),*] };

        #[allow(clippy::needless_borrow)]
        #[async_trait]
        impl<T: ::outpost::EntityState, M: #keyed<State = T>> #service_trait for ::outpost::Keyed<M, T> {
            #(#served)*
        }
    };
    file.items
}
