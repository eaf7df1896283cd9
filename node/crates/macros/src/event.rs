//! `#[derive(Event)]`, which gives a serde type a name and an encoding.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{DeriveInput, LitStr, ext::IdentExt as _};

use crate::codec::codec;

pub(crate) fn expand(DeriveInput { ident, attrs, .. }: &DeriveInput) -> syn::Result<TokenStream> {
    let mut name = ident.unraw().to_string();
    for attribute in attrs.iter().filter(|attribute| attribute.path().is_ident("event")) {
        attribute.parse_nested_meta(|option| {
            if !option.path.is_ident("name") {
                return Err(option.error("unknown option; expected `name = \"OrderPlaced\"`"));
            }
            name = option.value()?.parse::<LitStr>()?.value();
            Ok(())
        })?;
    }
    let codec = codec(ident);
    Ok(quote! {
        const _: () = {
            use ::outpost::codegen::service as __outpost;

            const CODEC: __outpost::Codec<#ident> = #codec;

            impl __outpost::Encode for #ident {
                fn write_wire(&self, out: &mut ::std::vec::Vec<u8>) -> ::core::result::Result<(), ::outpost::Status> {
                    CODEC.write_event(#name, self, out)
                }
            }

            impl __outpost::Decode for #ident {
                fn from_wire(json: ::outpost::codegen::Bytes) -> ::core::result::Result<Self, ::outpost::Status> {
                    CODEC.read_event(#name, &json)
                }
            }

            impl ::outpost::Event for #ident {
                const IS_SERDE: bool = true;

                fn event_name() -> ::std::string::String {
                    ::std::string::String::from(#name)
                }
            }
        };
    })
}
