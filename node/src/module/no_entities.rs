//! Makes the compiler name the missing feature, which it only does by itself for items that can be imported.

use super::Module;

/// No type implements this.
#[diagnostic::on_unimplemented(
    message = "`Module::entities` requires the `entities` feature of `outpost-rs`",
    label = "this module has entities",
    note = "add \"entities\" to the features of `outpost-rs` in Cargo.toml"
)]
pub trait EntitiesFeature {
    fn into_module(self, name: &str) -> Module;
}

impl Module {
    #[doc(hidden)]
    pub fn entities(name: &str, constructor: impl EntitiesFeature) -> Self {
        constructor.into_module(name)
    }
}
