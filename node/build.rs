//! Tells the node whether it is part of a development build.
//!
//! `debug_assertions` cannot be used for this, because applications turn them off in dependencies to compile faster.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(dev_profile)");
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "debug") {
        println!("cargo::rustc-cfg=dev_profile");
    }
}
