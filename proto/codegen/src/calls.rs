//! Generates the `FooCall` constructors used for one-way calls and reminders.

use proc_macro2::{Literal, TokenStream};
use quote::quote;
use syn::{File, Item, parse_quote};

use crate::handle::{GeneratedNames, Method, ReplyTypes, key_accessor};

/// Generates the `FooCall` struct and its constructors, to be added to tonic's server module.
pub(crate) fn items(GeneratedNames { call, handle_mod, handle, .. }: &GeneratedNames, methods: &[Method]) -> Vec<Item> {
    // Read-only methods are skipped because a deferred call to them would have no effect. Retired methods are skipped
    // because a stored call could still be pending when the method is removed.
    let methods = methods.iter().filter(|method| method.is_unary() && !method.options.reads && !method.options.retired);
    let ids = methods.clone().filter(|method| method.reply.is_none()).map(|method| method_id(&method.path));
    let constructors = methods.map(|method| match &method.reply {
        Some(types) => reply_method(method, types),
        None => constructor(method),
    });
    let file: File = parse_quote! {
        /// Constructors for deferred calls to this service, such as one-way calls and reminders.
        #[derive(Debug)]
        pub struct #call;

        #[allow(clippy::new_ret_no_self, clippy::should_implement_trait, clippy::trivially_copy_pass_by_ref)]
        impl #call {
            #(#constructors)*
        }

        #(impl ::outpost::codegen::HasMethod<#ids> for super::#handle_mod::#handle {})*
    };
    file.items
}

/// Returns the number that identifies a method in the type of its calls, which is the FNV-1a hash of its path.
///
/// Unlike a marker type, a number can be named from any package or crate.
fn method_id(path: &str) -> Literal {
    let hash = path.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    Literal::u32_unsuffixed(hash)
}

fn constructor(Method { ident, path, request, response, options, .. }: &Method) -> TokenStream {
    let key = match options.key.as_slice() {
        [] => quote!(None::<&str>),
        fields => key_accessor(fields, &quote!(request)).1,
    };
    let id = method_id(path);
    quote! {
        /// Creates a deferred call to this method, for an `Outbox`, a `JobQueue` or a reminder.
        pub fn #ident(request: &#request) -> ::outpost::Call<#request, #response, #id> {
            let key = #key;
            ::outpost::Call::new(#path, key, request).typed()
        }
    }
}

fn reply_method(Method { ident, path, .. }: &Method, types: &ReplyTypes) -> TokenStream {
    let ReplyTypes { target, request, response } = types;
    let id = target.as_deref().map_or(Literal::u32_unsuffixed(0), method_id);
    quote! {
        /// Identifies this reply method. Pass the function itself to `Call::reply_to`.
        #[must_use]
        pub fn #ident() -> ::outpost::ReplyMethod<#request, #response, #id> {
            ::outpost::ReplyMethod::new(#path)
        }
    }
}
