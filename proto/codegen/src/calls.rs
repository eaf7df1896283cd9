//! Generates the constructors of the calls that are saved now and made later.

use quote::{format_ident, quote};
use syn::{File, Ident, Item, parse_quote};

use crate::handle::{Method, key_of};

/// Returns the items for the server's module.
pub(crate) fn items(service_trait: &Ident, methods: &[Method]) -> Vec<Item> {
    let call = format_ident!("{service_trait}Call");
    // Nobody would get the answer of a method that only reads. A call of a retired method might outlast the method.
    let methods = methods.iter().filter(|method| method.is_unary() && !method.options.reads && !method.options.retired);
    let constructors = methods.map(|Method { ident, path, request, options, .. }| {
        let key = match options.key.as_slice() {
            [] => quote!(::std::option::Option::None::<&str>),
            fields => key_of(fields, &quote!(request)).1,
        };
        quote! {
            /// Returns a call of this method, for `Outbox::send` or for a reminder.
            pub fn #ident(request: &#request) -> ::outpost::Call {
                ::outpost::Call::new(#path, #key, request)
            }
        }
    });
    let file: File = parse_quote! {
        /// The calls of the service that can be saved now and made later.
        #[derive(Debug)]
        pub struct #call;

        #[allow(clippy::new_ret_no_self, clippy::should_implement_trait, clippy::trivially_copy_pass_by_ref)]
        impl #call {
            #(#constructors)*
        }
    };
    file.items
}
