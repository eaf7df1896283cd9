//! Generates the `FooCall` constructors used for one-way calls and reminders.

use quote::{format_ident, quote};
use syn::{File, Ident, Item, parse_quote};

use crate::handle::{Method, key_accessor};

/// Generates the `FooCall` struct and its constructors, to be added to tonic's server module.
pub(crate) fn items(service_trait: &Ident, methods: &[Method]) -> Vec<Item> {
    let call = format_ident!("{service_trait}Call");
    // Read-only methods are skipped because the response of a deferred call is discarded. Retired methods are skipped
    // because a stored call could still be pending when the method is removed.
    let methods = methods.iter().filter(|method| method.is_unary() && !method.options.reads && !method.options.retired);
    let constructors = methods.map(|Method { ident, path, request, options, .. }| {
        let key = match options.key.as_slice() {
            [] => quote!(::std::option::Option::None::<&str>),
            fields => key_accessor(fields, &quote!(request)).1,
        };
        quote! {
            /// Creates a deferred call to this method, which can be passed to `Outbox::send` or scheduled as a
            /// reminder.
            pub fn #ident(request: &#request) -> ::outpost::Call {
                ::outpost::Call::new(#path, #key, request)
            }
        }
    });
    let file: File = parse_quote! {
        /// Constructors for deferred calls to this service, such as one-way calls and reminders.
        #[derive(Debug)]
        pub struct #call;

        #[allow(clippy::new_ret_no_self, clippy::should_implement_trait, clippy::trivially_copy_pass_by_ref)]
        impl #call {
            #(#constructors)*
        }
    };
    file.items
}
