//! Name lookup for services, methods, modules and nodes, with suggestions for typos.

use std::collections::BTreeSet;

use outpost_proto::{
    admin::v1::{Cluster, ClusterModule, ClusterNode, DescribeResponse},
    shard::abbreviate,
};

/// Error returned when a name is unknown or ambiguous.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LookupError {
    #[error("service `{name}` not found on {server}{}{}", suggestion(.similar), list("available services", .services))]
    UnknownService { server: String, name: String, similar: Vec<String>, services: Vec<String> },
    #[error("service name `{name}` is ambiguous; use one of {}", quoted(.of, ", "))]
    AmbiguousService { name: String, of: Vec<String> },
    #[error("method `{name}` not found in service `{service}`{}{}", suggestion(.similar), list("available methods", .methods))]
    UnknownMethod { service: String, name: String, similar: Vec<String>, methods: Vec<String> },
    #[error("{what} `{name}` not found{}{}", suggestion(.similar), list(&format!("available {what}s"), .names))]
    NotInCluster { what: &'static str, name: String, similar: Vec<String>, names: Vec<String> },
}

/// Looks up a module or shard by name.
pub(crate) fn module<'a>(cluster: &'a Cluster, name: &str) -> Result<&'a ClusterModule, LookupError> {
    cluster.module(name).ok_or_else(|| match name.split_once('/').and_then(|(module, _)| cluster.module(module)) {
        Some(module) => {
            let all = (!module.shards.is_empty()).then(|| abbreviate(module.shards.iter().map(|shard| &*shard.name)));
            let all = all.map(|all| format!("{all} (specify a single shard)"));
            LookupError::NotInCluster {
                what: "shard",
                name: name.to_owned(),
                similar: Vec::new(),
                names: all.into_iter().collect(),
            }
        }
        None => not_in_cluster("module", name, cluster.modules.iter().map(|module| &module.name)),
    })
}

/// Looks up a node by name.
pub(crate) fn node<'a>(cluster: &'a Cluster, name: &str) -> Result<&'a ClusterNode, LookupError> {
    let found = cluster.nodes.iter().find(|node| node.name == name);
    found.ok_or_else(|| not_in_cluster("node", name, cluster.nodes.iter().map(|node| &node.name)))
}

fn not_in_cluster<'a>(what: &'static str, name: &str, names: impl Iterator<Item = &'a String>) -> LookupError {
    let names: Vec<String> = names.cloned().collect();
    let mut similar = similar(name, &names);
    // The error already lists every name, so a suggestion only helps if there is a single best match.
    if similar.len() > 1 {
        similar.clear();
    }
    LookupError::NotInCluster { what, name: name.to_owned(), similar, names }
}

/// Resolves `text` to a fully qualified service name and an optional method name.
///
/// Accepts `shop.v1.Cart/Add`, `/shop.v1.Cart/Add` and `shop.v1.Cart.Add`, with or without the package.
pub(crate) fn resolve(server: &str, text: &str, services: &[String]) -> Result<(String, Option<String>), LookupError> {
    let text = text.trim_matches('/');
    if let Some((service, method)) = text.split_once('/') {
        return Ok((service_named(server, service, services)?, Some(method.to_owned())));
    }
    let as_service = service_named(server, text, services);
    if let Err(LookupError::UnknownService { .. }) = as_service
        && let Some((service, method)) = text.rsplit_once('.')
        && let Ok(service) = service_named(server, service, services)
    {
        return Ok((service, Some(method.to_owned())));
    }
    Ok((as_service?, None))
}

fn service_named(server: &str, name: &str, services: &[String]) -> Result<String, LookupError> {
    if services.iter().any(|service| service == name) {
        return Ok(name.to_owned());
    }
    let named = services.iter().filter(|service| service.strip_suffix(name).is_some_and(|rest| rest.ends_with('.')));
    let named: Vec<String> = named.cloned().collect();
    match named.as_slice() {
        [one] => Ok(one.clone()),
        [] => Err(LookupError::UnknownService {
            server: server.to_owned(),
            name: name.to_owned(),
            similar: similar(name, services),
            services: services.to_vec(),
        }),
        _ => Err(LookupError::AmbiguousService { name: name.to_owned(), of: named }),
    }
}

/// Returns the candidate that is most similar to `name`, or up to three candidates if there is a tie.
pub(crate) fn similar(name: &str, candidates: &[String]) -> Vec<String> {
    const MIN_SIMILARITY: f64 = 0.8;
    let last = |name: &str| name.rsplit('.').next().unwrap_or_default().to_lowercase();
    // Compare only the last segment, because a shared package prefix would make every candidate look similar.
    let score = |candidate: &String| {
        let name = last(name);
        let candidate = last(candidate);
        // Jaro-Winkler penalizes a single typo heavily in short names, such as "Gte" for "Get", so also check the edit
        // distance.
        let is_single_edit = name.len() > 2 && strsim::osa_distance(&name, &candidate) == 1;
        strsim::jaro_winkler(&name, &candidate).max(if is_single_edit { 0.9 } else { 0.0 })
    };
    let mut found: Vec<(f64, &String)> = candidates
        .iter()
        .map(|candidate| (score(candidate), candidate))
        .filter(|(score, _)| *score > MIN_SIMILARITY)
        .collect();
    found.sort_by(|(a, _), (b, _)| b.total_cmp(a));
    let best = found.first().map_or(0.0, |(score, _)| *score);
    found.retain(|(score, _)| *score >= best);
    found.into_iter().take(3).map(|(_, candidate)| candidate.clone()).collect()
}

fn suggestion(similar: &[String]) -> String {
    if similar.is_empty() { String::new() } else { format!("; did you mean {}?", quoted(similar, " or ")) }
}

fn list(title: &str, names: &[String]) -> String {
    if names.is_empty() { String::new() } else { format!("\n{title}:\n  {}", names.join("\n  ")) }
}

fn quoted(names: &[String], between: &str) -> String {
    names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(between)
}

/// Expands `SERVICE/METHOD` to a gRPC path, adding the package if exactly one service in the program matches.
pub(crate) fn method_path(program: &DescribeResponse, method: &str) -> String {
    let method = method.trim_start_matches('/');
    let (short, name) = method.split_once('/').unwrap_or((method, ""));
    let mut services: BTreeSet<&String> = program.modules.iter().flat_map(|module| &module.services).collect();
    services.retain(|service| service.rsplit('.').next() == Some(short));
    match services.first() {
        Some(service) if services.len() == 1 => format!("/{service}/{name}"),
        _ => format!("/{method}"),
    }
}

#[cfg(test)]
mod tests {
    use outpost_proto::admin::v1::Module;

    use super::*;

    fn services() -> Vec<String> {
        ["shop.v1.Cart", "shop.v1.Catalog", "grpc.a.v1.Reflection", "grpc.a.v2.Reflection"].map(str::to_owned).to_vec()
    }

    #[test]
    fn method_path_completes_known_services_and_keeps_others() {
        let modules = vec![Module { services: services(), ..Module::default() }];
        let program = DescribeResponse { modules, ..DescribeResponse::default() };
        assert_eq!(method_path(&program, "Cart/Add"), "/shop.v1.Cart/Add");
        assert_eq!(method_path(&program, "mail.v1.Mail/OnSold"), "/mail.v1.Mail/OnSold");
    }

    #[test]
    fn method_resolves_from_full_or_short_name() {
        for text in ["shop.v1.Cart/Add", "/shop.v1.Cart/Add", "shop.v1.Cart.Add", "Cart/Add", "Cart.Add", "v1.Cart/Add"]
        {
            let resolved = resolve("here", text, &services());
            assert_eq!(resolved, Ok(("shop.v1.Cart".to_owned(), Some("Add".to_owned()))), "{text}");
        }
        assert_eq!(resolve("here", "Cart", &services()), Ok(("shop.v1.Cart".to_owned(), None)));
    }

    #[test]
    fn ambiguous_short_name_is_rejected() {
        let error = resolve("here", "Reflection/Info", &services()).unwrap_err();
        assert_eq!(
            error.to_string(),
            "service name `Reflection` is ambiguous; use one of `grpc.a.v1.Reflection`, `grpc.a.v2.Reflection`"
        );
        assert!(resolve("here", "art/Add", &services()).is_err(), "a partial name segment should not match");
    }

    #[test]
    fn unknown_node_error_suggests_and_lists_nodes() {
        let node = |name: &str| ClusterNode { name: name.to_owned(), ..ClusterNode::default() };
        let cluster = Cluster { nodes: vec![node("node-1"), node("node-2")], ..Cluster::default() };
        assert_eq!(super::node(&cluster, "node-2").unwrap().name, "node-2");
        let error = super::node(&cluster, "nod-2").unwrap_err().to_string();
        assert!(error.starts_with("node `nod-2` not found; did you mean `node-2`"), "{error}");
        assert!(error.ends_with("available nodes:\n  node-1\n  node-2"), "{error}");
        assert_eq!(module(&cluster, "cart").unwrap_err().to_string(), "module `cart` not found");
    }

    #[test]
    fn only_similar_names_are_suggested() {
        assert_eq!(similar("shop.v1.Catalogue", &services()), ["shop.v1.Catalog"]);
        assert_eq!(similar("catlog", &services()), ["shop.v1.Catalog"]);
        assert_eq!(similar("Gte", &["List".to_owned(), "Get".to_owned()]), ["Get"]);
        assert_eq!(similar("Zebra", &services()), Vec::<String>::new());
        let error = resolve("127.0.0.1:1", "Catlog/Get", &services()).unwrap_err().to_string();
        assert!(
            error.starts_with("service `Catlog` not found on 127.0.0.1:1; did you mean `shop.v1.Catalog`?\n"),
            "{error}"
        );
        assert!(error.contains("\n  shop.v1.Cart\n"), "{error}");
    }
}
