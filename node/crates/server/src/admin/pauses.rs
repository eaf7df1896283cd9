//! The admin API handler that pauses and resumes deliveries to a method.

use std::collections::BTreeMap;

use outpost_placement::{Command, State};
use outpost_proto::{
    admin::v1::{PauseMethodRequest, PauseMethodResponse, PausedMethod},
    delivery::ALL_DELIVERIES,
    id::ModuleName,
};
use outpost_security::Operator;
use tonic::Response;

use super::{AdminError, AdminService};

/// Maximum number of similar methods to suggest.
const MAX_SUGGESTIONS: usize = 3;
/// Minimum Jaro-Winkler similarity of a suggested method.
const MIN_SIMILARITY: f64 = 0.8;

/// Method paths, each with the module that implements the method.
type Methods = BTreeMap<String, ModuleName>;

impl AdminService {
    pub(super) async fn set_paused(
        &self,
        operator: &Operator,
        request: PauseMethodRequest,
    ) -> Result<Response<PauseMethodResponse>, AdminError> {
        let PauseMethodRequest { method: name, paused, author, reason } = request;
        let state = self.latest_state().await?;
        let (method, module) = if name == ALL_DELIVERIES {
            operator.may_change_all()?;
            (name, ModuleName::node())
        } else {
            let (method, module) = find_method(&state, &name, paused)?;
            operator.may_change(&module)?;
            (method, module)
        };

        let changed = state.paused_methods.contains_key(&method) != paused;
        let response = PauseMethodResponse { method: method.clone(), changed };
        if !changed {
            return Ok(Response::new(response));
        }
        let command = if paused {
            Command::PauseMethod { module, method, reason }
        } else {
            Command::ResumeMethod { module, method, reason }
        };
        self.propose(operator, author, command).await?;
        Ok(Response::new(response))
    }
}

/// Returns the path and the module of the method that an operator wants to pause or resume.
fn find_method(state: &State, name: &str, pauses: bool) -> Result<(String, ModuleName), AdminError> {
    // A paused method can be resumed even if a later release has removed it, so paused methods are searched first.
    let mut methods = Methods::new();
    for (method, pause) in state.paused_methods.iter().filter(|(method, _)| *method != ALL_DELIVERIES) {
        methods.insert(method.clone(), pause.module.clone());
    }
    if pauses || !methods.keys().any(|method| is_named(method, name)) {
        methods.extend(declared_methods(state, name));
    }
    let method = resolve(&methods, name)?;
    let module = methods[&method].clone();
    Ok((method, module))
}

/// Returns the path of the method that `name` refers to. A full path is accepted even if no release has that method.
pub(super) fn method_path(state: &State, name: &str) -> Result<String, AdminError> {
    if name.starts_with('/') { Ok(name.to_owned()) } else { resolve(&declared_methods(state, name), name) }
}

/// Returns the paused methods, sorted by path.
pub(super) fn list(state: &State) -> Vec<PausedMethod> {
    let paused = state.paused_methods.iter().map(|(method, pause)| PausedMethod {
        method: method.clone(),
        module: pause.module.to_string(),
        author: pause.author.clone(),
        reason: pause.reason.clone(),
        since_ms: pause.since.0,
    });
    paused.collect()
}

/// Returns the methods of all program versions in the cluster.
///
/// The methods of a service without descriptors are unknown, so it is assumed to have the one that `name` asks for.
fn declared_methods(state: &State, name: &str) -> Methods {
    let mut methods = Methods::new();
    for (module, declared) in state.programs().flat_map(|program| program.iter()) {
        let interface = declared.interface.as_ref().and_then(|digest| state.interfaces.get(digest));
        let descriptors = interface.and_then(|known| known.interface.services().ok()).unwrap_or_default();
        for service in &declared.services {
            if let Some(descriptor) = descriptors.iter().find(|descriptor| descriptor.full_name() == service) {
                for method in descriptor.methods() {
                    methods.insert(format!("/{service}/{}", method.name()), module.clone());
                }
            } else if let Some((_, method)) = name.rsplit_once('/')
                && !method.is_empty()
            {
                methods.insert(format!("/{service}/{method}"), module.clone());
            }
        }
    }
    methods
}

/// Returns `true` if `name` is the path `method`, with or without the leading slash and the package.
fn is_named(method: &str, name: &str) -> bool {
    let name = name.trim_start_matches('/');
    name.contains('/') && method.strip_suffix(name).is_some_and(|rest| rest.ends_with(['/', '.']))
}

/// Returns the path of the method that `name` refers to.
fn resolve(methods: &Methods, name: &str) -> Result<String, AdminError> {
    let path = format!("/{}", name.trim_start_matches('/'));
    if methods.contains_key(&path) {
        return Ok(path);
    }
    let found: Vec<&String> = methods.keys().filter(|method| is_named(method, name)).collect();
    match found[..] {
        [] => Err(AdminError::MethodNotFound { name: name.to_owned(), similar: similar(methods, name) }),
        [method] => Ok(method.clone()),
        _ => {
            let matches = found.iter().map(|method| method.trim_start_matches('/').to_owned()).collect();
            Err(AdminError::AmbiguousMethod { name: name.to_owned(), matches })
        }
    }
}

/// Returns the methods that are most similar to `name`, best match first.
fn similar(methods: &Methods, name: &str) -> Vec<String> {
    // Packages are ignored, because a shared prefix would make every method look similar.
    let wanted = without_package(name);
    let mut scored = Vec::new();
    for method in methods.keys() {
        let candidate = without_package(method);
        let lacks_service = candidate.split_once('/').is_some_and(|(_, method)| method == wanted);
        let score = if lacks_service { 1.0 } else { strsim::jaro_winkler(&candidate, &wanted) };
        if score > MIN_SIMILARITY {
            scored.push((score, method.trim_start_matches('/')));
        }
    }
    scored.sort_by(|a, b| b.0.total_cmp(&a.0));
    scored.iter().take(MAX_SUGGESTIONS).map(|(_, method)| (*method).to_owned()).collect()
}

fn without_package(method: &str) -> String {
    method.trim_start_matches('/').rsplit('.').next().unwrap_or_default().to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolved(name: &str) -> String {
        let paths = ["/shop.v1.Mail/Send", "/shop.v1.Email/Send", "/shop.v1.Cart/Add", "/shop.v2.Cart/Add"];
        let methods = paths.map(|path| (path.to_owned(), ModuleName::parse("shop").unwrap())).into();
        resolve(&methods, name).unwrap_or_else(|error| error.to_string())
    }

    #[test]
    fn package_and_leading_slash_are_optional() {
        for name in ["Mail/Send", "v1.Mail/Send", "shop.v1.Mail/Send", "/shop.v1.Mail/Send"] {
            assert_eq!(resolved(name), "/shop.v1.Mail/Send");
        }
    }

    #[test]
    fn errors_list_the_closest_methods() {
        assert!(resolved("Mail/Sned").starts_with("method `Mail/Sned` not found; did you mean `shop.v1.Mail/Send`"));
        assert!(resolved("Send").ends_with("`shop.v1.Email/Send` or `shop.v1.Mail/Send`?"));
        assert!(resolved("ail/Send").contains("not found"));
        assert!(resolved("").contains("expected SERVICE/METHOD"));
        assert!(resolved("Cart/Add").ends_with("specify `shop.v1.Cart/Add` or `shop.v2.Cart/Add`"));
    }
}
