//! `#[outpost::service]`, which turns the public async methods of an `impl` block into a service.
//!
//! ```text
//! impl block ─▶ parse ─▶ model ─┬─▶ client: arguments, handle, `Call` constructors
//!                               └─▶ server: local trait, its impls for the type and for fakes, definition
//! ```
//!
//! A method with a mistake is reported and left out, and everything else is still generated. The user's block is always
//! emitted, so that one mistake causes one error and editors keep working.

mod client;
mod model;
mod parse;
mod server;
mod types;

use proc_macro2::TokenStream;
use quote::{ToTokens as _, quote};
use syn::{Error, ItemImpl};

pub(crate) fn expand(arguments: TokenStream, item: TokenStream) -> TokenStream {
    let mut block = match syn::parse2::<ItemImpl>(item.clone()) {
        Ok(block) => block,
        // The compiler reports the syntax errors in an `impl` block itself.
        Err(_) if parse::is_impl_block(&item) => return item,
        Err(_) => {
            let error = Error::new(proc_macro2::Span::call_site(), "`#[outpost::service]` belongs on an `impl` block");
            return [error.into_compile_error(), item].into_iter().collect();
        }
    };
    let mut errors = Vec::new();
    let service = parse::service(arguments, &block, &mut errors);
    parse::remove_options(&mut block);
    // A method has to be `pub` and `async` to be part of the service.
    block.attrs.push(syn::parse_quote!(#[allow(unreachable_pub, clippy::unused_async)]));
    let mut output = block.into_token_stream();
    output.extend(errors.into_iter().map(Error::into_compile_error));
    let Some(service) = service else { return output };
    let public = [client::types(&service), server::fake_trait(&service)];
    let private = [client::impls(&service), server::impls(&service)];
    quote! {
        #output
        #(#public)*

        #[allow(dead_code, deprecated, missing_docs, private_interfaces, unreachable_pub, unused, clippy::all)]
        const _: () = {
            use ::outpost::codegen::service as __outpost;
            #(#private)*
        };
    }
}
