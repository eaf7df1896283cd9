//! `#[derive(Dependencies)]`, which makes a struct of factory parameters a parameter itself.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Data, DeriveInput, Error};

pub(crate) fn expand(DeriveInput { ident, data, .. }: &DeriveInput) -> syn::Result<TokenStream> {
    let Data::Struct(data) = data else {
        return Err(Error::new_spanned(ident, "`Dependencies` can only be derived for a struct"));
    };
    let members = data.fields.members();
    let mut parameters = Vec::new();
    for field in &data.fields {
        let ty = &field.ty;
        parameters.push(quote! { ::outpost::codegen::service::parameter::<#ty>() });
    }
    Ok(quote! {
        #[automatically_derived]
        #[allow(unused_variables)]
        impl ::outpost::Parameter for #ident {
            fn declare(requirements: &mut ::outpost::codegen::service::Requirements) {
                #((#parameters.declare)(requirements);)*
            }

            fn take(inputs: &mut ::outpost::codegen::service::FactoryInputs) -> Self {
                Self { #(#members: (#parameters.take)(inputs)),* }
            }
        }
    })
}
