//! Renders the module table printed by both `APP modules` and `outpost module list`.

use std::fmt::Write as _;

use crate::{
    admin::v1::{Cycle, Module},
    text::align,
};

/// Renders a table with one row per module, followed by a note for each dependency cycle.
pub fn table(modules: &[Module], cycles: &[Cycle]) -> String {
    let running = modules.iter().any(|module| module.state != "declared");
    let mut header = vec!["MODULE", "SERVICES", "PUBLIC", "CALLS"];
    if running {
        header.extend(["STATE", "PANICS"]);
    }
    let mut rows: Vec<Vec<String>> = vec![header.into_iter().map(str::to_owned).collect()];
    for module in modules {
        let calls = match module.dependencies.as_slice() {
            [] => "-".to_owned(),
            names => names.join(", "),
        };
        let mut row = vec![module.name.clone(), services(module), public(module), calls];
        if running {
            row.extend([module.state.clone(), module.panics.to_string()]);
        }
        rows.push(row);
    }
    let mut text = align(&rows);
    for cycle in cycles {
        let _ = writeln!(text, "\nnote: found a dependency cycle: {}", cycle.modules.join(" -> "));
    }
    text
}

/// Returns the services that a module has besides its router, which is always listed last.
fn grpc_services(module: &Module) -> &[String] {
    let count = module.services.len().saturating_sub(usize::from(!module.mount.is_empty()));
    &module.services[..count]
}

fn services(module: &Module) -> String {
    let mut lines = grpc_services(module).to_vec();
    if !module.mount.is_empty() {
        lines.push(format!("HTTP at {}", module.mount));
    }
    lines.join("\n")
}

/// Formats a module's public methods with one line per service, so that they line up with the `SERVICES` column.
fn public(module: &Module) -> String {
    let mut lines = Vec::new();
    for service in grpc_services(module) {
        let prefix = format!("/{service}/");
        let methods: Vec<&str> = module.public_methods.iter().filter_map(|path| path.strip_prefix(&prefix)).collect();
        lines.push(if methods.is_empty() { "-".to_owned() } else { methods.join(", ") });
    }
    if !module.mount.is_empty() {
        lines.push("all routes".to_owned());
    }
    if lines.is_empty() { "-".to_owned() } else { lines.join("\n") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn module(name: &str, calls: &[&str]) -> Module {
        Module {
            name: name.to_owned(),
            state: "declared".to_owned(),
            services: vec![format!("shop.v1.{name}")],
            dependencies: calls.iter().map(ToString::to_string).collect(),
            ..Module::default()
        }
    }

    #[test]
    fn module_table_has_a_row_per_module_and_notes_cycles() {
        let public_methods = vec!["/shop.v1.cart/Add".to_owned(), "/shop.v1.cart/Get".to_owned()];
        let modules = [Module { public_methods, ..module("cart", &["pricing"]) }, module("pricing", &["cart"])];
        let cycle = Cycle { modules: ["cart", "pricing", "cart"].map(str::to_owned).to_vec() };
        let text = table(&modules, &[cycle]);
        let rows: Vec<String> =
            text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        assert_eq!(rows[1..3], ["cart shop.v1.cart Add, Get pricing", "pricing shop.v1.pricing - cart"], "{text}");
        assert!(text.contains("dependency cycle: cart -> pricing -> cart"), "{text}");
    }
}
