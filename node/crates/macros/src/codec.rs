//! Generates the expression that creates a type's codec.

use proc_macro2::TokenStream;
use quote::{ToTokens, quote};

/// Returns the codec for a concrete type.
pub(crate) fn codec(ty: &impl ToTokens) -> TokenStream {
    let arguments = codec_arguments(ty);
    quote! { ::outpost::codegen::service::codec::<#ty>(#arguments) }
}

/// Returns the arguments of the `codec` function, which have to be evaluated in the application's crate.
pub(crate) fn codec_arguments(ty: &impl ToTokens) -> TokenStream {
    quote! {
        ::core::cfg!(debug_assertions),
        {
            #[allow(unused_imports)]
            use ::outpost::codegen::service::NoEquality as _;
            ::outpost::codegen::service::Equality::<#ty>::EQUALS
        }
    }
}
