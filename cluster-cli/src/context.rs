//! The `context` command and the contexts file, which stores cluster addresses and operator credentials.
//!
//! ```toml
//! current = "prod"
//!
//! [contexts.prod]
//! node = "10.0.0.5:7001"
//! certificate = "/home/alice/alice.pem"
//! key = "/home/alice/alice.key"
//! ca = "/home/alice/ca.pem"
//!
//! [contexts.ci]
//! node = "10.0.0.5:7001"
//! ca = "/home/alice/ca.pem"
//! cluster = "shop"
//! token_file = "/home/alice/ci.token"
//! ```

use std::{
    collections::BTreeMap,
    env, fs,
    io::{self, Write as _},
    net::{SocketAddr, TcpStream},
    path::{Path, PathBuf},
    sync::Once,
};

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{
    address::ADMIN_PORT,
    args::{
        common::DataOutput,
        context::{ContextCommand, ContextSetArgs},
    },
    error::{CliError, context::ContextError},
    files,
    output::Output,
    secret,
    text::table,
    tunnel::KubernetesTarget,
};

/// The contents of the user's contexts file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Contexts {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) current: Option<String>,
    #[serde(default)]
    pub(crate) contexts: BTreeMap<String, Context>,
}

/// Connection settings for a single cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Context {
    /// Admin API address of a node. Mutually exclusive with `kubernetes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) node: Option<String>,
    /// Kubernetes resource to connect to through `kubectl port-forward`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) kubernetes: Option<KubernetesTarget>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    secret_file: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    certificate: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ca: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cluster: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) token_file: Option<PathBuf>,
    /// Ingress address to use instead of the one that the node reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ingress: Option<String>,
    /// Working directory of `outpost dev`. Only set if that command created this context.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    dir: Option<PathBuf>,
}

/// Paths to the operator's certificate and private key, and to the trusted CA certificates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CredentialFiles {
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
    pub(crate) ca: PathBuf,
}

/// How connections to the admin API are secured.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ConnectionSecurity {
    Plain,
    /// TLS with a client certificate that is derived from the cluster secret in this file.
    Secret(PathBuf),
    /// TLS with a client certificate.
    Certificate(CredentialFiles),
    /// TLS without a client certificate, for use with a token.
    ///
    /// The server must be a node of the named cluster. The CA may also issue certificates to other parties, and they
    /// must not receive the token.
    Cluster {
        name: String,
        ca: PathBuf,
    },
}

/// Returns the path of the contexts file.
pub(crate) fn path() -> Result<PathBuf, ContextError> {
    let set = |name: &str| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let dir = || set("XDG_CONFIG_HOME").or_else(|| set("HOME").map(|home| home.join(".config")));
    set("OUTPOST_CONTEXTS").or_else(|| dir().map(|dir| dir.join("outpost/contexts.toml"))).ok_or(ContextError::NoHome)
}

impl Contexts {
    /// Loads the contexts file, treating a missing file as empty.
    pub(crate) fn load() -> Result<Self, ContextError> {
        // Commands should still work in environments that have no home directory.
        let Ok(path) = path() else { return Ok(Self::default()) };
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            Err(error) => return Err(ContextError::File { path, problem: error.to_string() }),
        };
        toml::from_str(&text).map_err(|error| ContextError::File { path, problem: error.message().to_owned() })
    }

    /// Applies `change` to the contexts file, holding a file lock to exclude other CLI processes.
    fn edit(change: impl FnOnce(&mut Self) -> Result<(), ContextError>) -> Result<(), ContextError> {
        let path = path()?;
        let bad = |problem: String| ContextError::File { path: path.clone(), problem };
        if let Some(dir) = path.parent() {
            fs::create_dir_all(dir).map_err(|error| bad(error.to_string()))?;
        }
        // Lock a separate file, because the contexts file itself is replaced by a rename.
        let lock = fs::File::create(path.with_extension("lock")).map_err(|error| bad(error.to_string()))?;
        lock.lock().map_err(|error| bad(error.to_string()))?;
        let mut contexts = Self::load()?;
        change(&mut contexts)?;
        let text = toml::to_string(&contexts).map_err(|error| bad(error.to_string()))?;
        files::replace(&path, text.as_bytes()).map_err(|error| bad(error.to_string()))
    }

    /// Returns the named context, or the default one for the working directory.
    ///
    /// Prints a note if an `outpost dev` cluster is selected when the user may be expecting a different one.
    pub(crate) fn choose(&self, name: Option<&str>) -> Result<Option<&Context>, ContextError> {
        if name.is_some() {
            return self.named(name);
        }
        let here = env::current_dir().unwrap_or_default();
        let name = self.default_in(&here, env::var_os(secret::VARIABLE).is_some())?;
        let context = self.named(name)?;
        if let (Some(name), Some(dir)) = (name, context.and_then(|context| context.dir.as_ref()))
            && name != self.current.as_deref().unwrap_or_default()
            && (self.current.is_some() || !here.starts_with(dir))
        {
            // A command that waits for a node chooses again for every attempt.
            static NOTE: Once = Once::new();
            NOTE.call_once(|| {
                let dir = dir.display();
                let _ = writeln!(io::stderr(), "note: using the `outpost dev` cluster in {dir} (context `{name}`)");
            });
        }
        Ok(context)
    }

    /// Returns the name of the default context for the directory `here`.
    ///
    /// In order of preference, this is the `outpost dev` cluster started in `here` or its nearest ancestor, the current
    /// context, or the `outpost dev` cluster on the default port. The last is skipped if the environment has a secret,
    /// which is meant for another cluster. Other local clusters belong to unrelated projects and are ignored.
    fn default_in(&self, here: &Path, has_secret: bool) -> Result<Option<&str>, ContextError> {
        let mut local: Vec<(&str, &Path)> =
            self.contexts.iter().filter_map(|(name, it)| Some((name.as_str(), it.dir.as_deref()?))).collect();
        let default = format!("127.0.0.1:{ADMIN_PORT}");
        let nearest = here.ancestors().find(|above| local.iter().any(|(_, dir)| dir == above));
        match nearest {
            Some(nearest) => local.retain(|(_, dir)| *dir == nearest),
            None if self.current.is_some() || has_secret => return Ok(self.current.as_deref()),
            None => local.retain(|(name, _)| self.contexts[*name].node.as_ref() == Some(&default)),
        }
        match local[..] {
            [] => Ok(None),
            [(name, _)] => Ok(Some(name)),
            _ => Err(ContextError::Ambiguous(
                local.iter().map(|(name, dir)| format!("{name} in {}", dir.display())).collect(),
            )),
        }
    }

    fn named(&self, name: Option<&str>) -> Result<Option<&Context>, ContextError> {
        match name {
            None | Some("none") => Ok(None),
            Some(name) => match self.contexts.get(name) {
                // Don't silently fall back to plaintext if some of the credentials are missing.
                Some(context) if context.security().is_none() => {
                    Err(ContextError::IncompleteCredentials(name.to_owned()))
                }
                Some(context) => Ok(Some(context)),
                None => Err(self.unknown(name)),
            },
        }
    }

    fn unknown(&self, name: &str) -> ContextError {
        ContextError::Unknown { name: name.to_owned(), known: self.contexts.keys().cloned().collect() }
    }

    fn change(&mut self, command: &ContextCommand) -> Result<(), ContextError> {
        match command {
            ContextCommand::List { .. } => {}
            ContextCommand::Set(args) => {
                if args.name == "none" || args.name.is_empty() {
                    return Err(ContextError::Name(args.name.clone()));
                }
                let context = Context::of(args);
                context.security().ok_or_else(|| ContextError::IncompleteCredentials(args.name.clone()))?;
                self.contexts.insert(args.name.clone(), context);
                // Make this the current context if there isn't one yet.
                self.current.get_or_insert_with(|| args.name.clone());
            }
            ContextCommand::Use { name } if name == "none" => self.current = None,
            ContextCommand::Use { name } => {
                self.named(Some(name))?;
                self.current = Some(name.clone());
            }
            ContextCommand::Remove { name } => {
                self.contexts.remove(name).ok_or_else(|| self.unknown(name))?;
                self.current.take_if(|current| current == name);
            }
        }
        Ok(())
    }
}

/// Makes a path absolute, so that it stays valid in other working directories.
fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

impl Context {
    fn of(args: &ContextSetArgs) -> Self {
        let [certificate, key, ca, token_file] =
            [&args.certificate, &args.key, &args.ca, &args.token_file].map(|path| path.as_deref().map(absolute));
        let kubernetes = args.kubernetes.clone().map(|target| KubernetesTarget {
            target,
            namespace: args.namespace.clone(),
            context: args.kube_context.clone(),
        });
        let node = args.node.as_ref().map(ToString::to_string);
        let cluster = args.cluster.clone();
        let secret_file = args.secret_file.as_deref().map(absolute);
        Self { node, kubernetes, secret_file, certificate, key, ca, cluster, token_file, ingress: None, dir: None }
    }

    /// Creates the context for an `outpost dev` cluster.
    pub(crate) fn local(dir: PathBuf, admin: SocketAddr, ingress: SocketAddr, secret_file: Option<PathBuf>) -> Self {
        Self {
            node: Some(admin.to_string()),
            kubernetes: None,
            secret_file,
            certificate: None,
            key: None,
            ca: None,
            cluster: None,
            token_file: None,
            ingress: Some(ingress.to_string()),
            dir: Some(dir),
        }
    }

    /// Returns `true` if this context was left behind by an `outpost dev` process that was killed.
    fn is_stale(&self) -> bool {
        self.dir.is_some() && self.node.as_ref().is_none_or(|node| TcpStream::connect(node).is_err())
    }

    /// Returns the connection's security mode, or `None` if the credentials are incomplete.
    pub(crate) fn security(&self) -> Option<ConnectionSecurity> {
        let Self { secret_file, certificate, key, ca, cluster, .. } = self.clone();
        match (certificate, key, ca, cluster) {
            (None, None, None, None) => Some(secret_file.map_or(ConnectionSecurity::Plain, ConnectionSecurity::Secret)),
            (Some(certificate), Some(key), Some(ca), None) => {
                Some(ConnectionSecurity::Certificate(CredentialFiles { certificate, key, ca }))
            }
            (None, None, Some(ca), Some(name)) => Some(ConnectionSecurity::Cluster { name, ca }),
            _ => None,
        }
    }
}

pub(crate) async fn run(command: &ContextCommand, out: &mut Output) -> Result<(), CliError> {
    if let ContextCommand::List { output } = command {
        let contexts = Contexts::load()?;
        return match output {
            DataOutput::Table => out.print_untrusted(&listed(&contexts)).await,
            DataOutput::Json => out.print_json(&json!(contexts)).await,
        };
    }
    Ok(Contexts::edit(|contexts| contexts.change(command))?)
}

fn listed(contexts: &Contexts) -> String {
    let rows = contexts.contexts.iter().map(|(name, context)| {
        let current = if contexts.current.as_ref() == Some(name) { "*" } else { "" };
        let file =
            |path: &Option<PathBuf>| path.as_ref().map_or_else(|| "-".to_owned(), |path| path.display().to_string());
        let location = context.kubernetes.as_ref().map(ToString::to_string);
        let location = context.node.clone().or(location).unwrap_or_default();
        [current.to_owned(), name.clone(), location, file(&context.certificate), file(&context.token_file)]
    });
    table(["", "NAME", "NODE", "CERTIFICATE", "TOKEN"], rows)
}

/// A guard for the context of a running `outpost dev` cluster. The context is removed when the guard is dropped.
#[derive(Debug)]
pub(crate) struct LocalContext {
    pub(crate) name: String,
}

impl LocalContext {
    /// Saves `context` in the contexts file and removes any stale local contexts.
    ///
    /// The context is named after its ingress port, such as `dev-7000`, which is unique among running clusters.
    pub(crate) fn begin(context: Context) -> Result<Self, ContextError> {
        let port = context.ingress.as_ref().and_then(|address| address.rsplit(':').next());
        let name = format!("dev-{}", port.unwrap_or_default());
        Contexts::edit(|contexts| {
            contexts.contexts.retain(|_, known| !known.is_stale());
            contexts.current.take_if(|current| !contexts.contexts.contains_key(current));
            // Never replace a context that the user created. Returning an error discards the edit.
            match contexts.contexts.insert(name.clone(), context) {
                Some(known) if known.dir.is_none() => Err(ContextError::Taken(name.clone())),
                _ => Ok(()),
            }
        })?;
        Ok(Self { name })
    }
}

impl Drop for LocalContext {
    fn drop(&mut self) {
        // Errors are ignored, since a stale context is cleaned up the next time `outpost dev` starts.
        let _ = Contexts::edit(|contexts| contexts.change(&ContextCommand::Remove { name: self.name.clone() }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn context(node: &str) -> Context {
        Context {
            node: Some(node.to_owned()),
            kubernetes: None,
            secret_file: None,
            certificate: None,
            key: None,
            ca: None,
            cluster: None,
            token_file: None,
            ingress: None,
            dir: None,
        }
    }

    fn two() -> Contexts {
        let contexts = [("a", "127.0.0.1:1"), ("b", "127.0.0.1:2")];
        let contexts = contexts.map(|(name, node)| (name.to_owned(), context(node)));
        Contexts { current: Some("a".to_owned()), contexts: contexts.into() }
    }

    #[test]
    fn contexts_file_round_trips() {
        let mut contexts = two();
        let files = CredentialFiles { certificate: "/c".into(), key: "/k".into(), ca: "/a".into() };
        let local =
            Context::local("/shop".into(), ([127, 0, 0, 1], 3).into(), ([127, 0, 0, 1], 2).into(), Some("/s".into()));
        assert_eq!(local.security(), Some(ConnectionSecurity::Secret("/s".into())));
        let whole = Context {
            secret_file: None,
            certificate: Some("/c".into()),
            key: Some("/k".into()),
            ca: Some("/a".into()),
            ..local
        };
        assert_eq!(whole.security(), Some(ConnectionSecurity::Certificate(files)));
        contexts.contexts.insert("c".to_owned(), whole);
        let cluster = Context {
            ca: Some("/a".into()),
            cluster: Some("shop".to_owned()),
            token_file: Some("/t".into()),
            ..context("10.0.0.5:1")
        };
        assert_eq!(cluster.security(), Some(ConnectionSecurity::Cluster { name: "shop".to_owned(), ca: "/a".into() }));
        contexts.contexts.insert("d".to_owned(), cluster);
        assert_eq!(toml::from_str::<Contexts>(&toml::to_string(&contexts).unwrap()).unwrap(), contexts);
    }

    #[test]
    fn named_context_overrides_current() {
        let contexts = two();
        assert_eq!(contexts.choose(None).unwrap(), Some(&context("127.0.0.1:1")));
        assert_eq!(contexts.choose(Some("b")).unwrap(), Some(&context("127.0.0.1:2")));
        assert_eq!(contexts.choose(Some("none")).unwrap(), None);
        let unknown = contexts.choose(Some("x")).unwrap_err().to_string();
        assert!(unknown.contains("`x`") && unknown.contains("a, b"), "{unknown}");
        assert_eq!(Contexts::default().choose(None).unwrap(), None);
    }

    #[test]
    fn working_directory_selects_local_cluster() {
        let mut contexts = two();
        for (name, dir) in [("dev-7000", "/srv/shop"), ("dev-7040", "/srv/shop/admin")] {
            contexts.contexts.insert(name.to_owned(), Context { dir: Some(dir.into()), ..context("127.0.0.1:3") });
        }
        for (here, name) in [("/srv/shop/src", "dev-7000"), ("/srv/shop/admin", "dev-7040"), ("/srv/shop2", "a")] {
            assert_eq!(contexts.default_in(Path::new(here), false).unwrap(), Some(name), "{here}");
        }
        contexts.current = None;
        assert_eq!(
            contexts.default_in(Path::new("/"), false).unwrap(),
            None,
            "clusters of other projects should be ignored"
        );
        let usual = Context { dir: Some("/srv/shop/admin".into()), ..context("127.0.0.1:7001") };
        contexts.contexts.insert("dev-7000".to_owned(), usual);
        assert_eq!(contexts.default_in(Path::new("/"), false).unwrap(), Some("dev-7000"));
        assert_eq!(contexts.default_in(Path::new("/"), true).unwrap(), None, "a secret is meant for another cluster");
        let several = contexts.default_in(Path::new("/srv/shop/admin"), false).unwrap_err().to_string();
        assert!(several.contains("dev-7000 in /srv/shop/admin, dev-7040 in /srv/shop/admin"), "{several}");
    }

    #[test]
    fn context_with_incomplete_credentials_is_rejected() {
        let mut contexts = two();
        contexts.contexts.insert("c".to_owned(), Context { key: Some("/k".into()), ..context("127.0.0.1:3") });
        let half = contexts.choose(Some("c")).unwrap_err().to_string();
        assert!(half.contains("`c`") && half.contains("incomplete credentials"), "{half}");
        assert_eq!(Context { ca: Some("/a".into()), ..context("127.0.0.1:3") }.security(), None);
    }

    #[test]
    fn removed_context_is_no_longer_current() {
        let mut contexts = two();
        contexts.change(&ContextCommand::Remove { name: "a".to_owned() }).unwrap();
        assert_eq!(contexts.current, None);
        assert!(contexts.change(&ContextCommand::Use { name: "a".to_owned() }).is_err());
        contexts.change(&ContextCommand::Use { name: "b".to_owned() }).unwrap();
        assert_eq!(contexts.current.as_deref(), Some("b"));
        contexts.change(&ContextCommand::Use { name: "none".to_owned() }).unwrap();
        assert_eq!(contexts.current, None);
    }
}
