//! The procedural macros of Outpost. They are documented where `outpost` re-exports them.
//!
//! Generated code stays thin, and calls into `outpost::codegen::service`. It passes on the user's own tokens wherever a
//! trait bound can fail, so that the compiler points at them.
//!
//! This is an internal crate of `outpost-rs`, and has no stable API.

#![allow(missing_docs, reason = "the facade documents the macros, with examples that need it")]

mod codec;
mod dependencies;
mod event;
mod migrate;
mod refusal;
mod service;

use proc_macro::TokenStream;
use syn::{DeriveInput, Error, parse_macro_input};

#[proc_macro_attribute]
pub fn service(arguments: TokenStream, item: TokenStream) -> TokenStream {
    service::expand(arguments.into(), item.into()).into()
}

#[proc_macro]
pub fn migrate(directory: TokenStream) -> TokenStream {
    migrate::expand(parse_macro_input!(directory)).into()
}

#[proc_macro_derive(Refusal, attributes(refusal))]
pub fn derive_refusal(item: TokenStream) -> TokenStream {
    derive(parse_macro_input!(item), refusal::expand)
}

#[proc_macro_derive(Event, attributes(event))]
pub fn derive_event(item: TokenStream) -> TokenStream {
    derive(parse_macro_input!(item), event::expand)
}

#[proc_macro_derive(Dependencies)]
pub fn derive_dependencies(item: TokenStream) -> TokenStream {
    derive(parse_macro_input!(item), dependencies::expand)
}

fn derive(item: DeriveInput, expand: fn(&DeriveInput) -> syn::Result<proc_macro2::TokenStream>) -> TokenStream {
    if !item.generics.params.is_empty() {
        let message = "this derive does not support generic types";
        return Error::new_spanned(&item.generics, message).into_compile_error().into();
    }
    expand(&item).unwrap_or_else(Error::into_compile_error).into()
}
