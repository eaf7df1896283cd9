//! `outpost::migrate!`, which embeds sqlx's migrations along with the crate's checked queries.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use proc_macro2::TokenStream;
use quote::quote;
use syn::LitStr;

pub(crate) fn expand(directory: Option<LitStr>) -> TokenStream {
    // sqlx rejects a bare name such as "schema", but accepts "./schema". Joining leaves an absolute path as it is.
    let directory = directory.map(|it| LitStr::new(&Path::new(".").join(it.value()).to_string_lossy(), it.span()));
    let files = query_files();
    quote! { ::outpost::sql::Migrations::new(::sqlx::migrate!(#directory), &[#(::core::include_str!(#files)),*]) }
}

/// Returns the paths of the files that `cargo sqlx prepare` has written for the crate or for its workspace.
fn query_files() -> Vec<String> {
    let manifest_dir = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default());
    let Some(entries) = manifest_dir.ancestors().find_map(|dir| fs::read_dir(dir.join(".sqlx")).ok()) else {
        return Vec::new();
    };
    let mut files = Vec::new();
    for entry in entries.flatten() {
        let name = entry.file_name();
        if name.to_str().is_some_and(|name| name.starts_with("query-") && name.ends_with(".json")) {
            files.extend(entry.path().to_str().map(str::to_owned));
        }
    }
    files.sort();
    files
}
