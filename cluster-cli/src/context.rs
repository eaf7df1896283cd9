//! Contexts: the cluster to use, and the operator's credentials for it. `context`.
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
};

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{
    address::ADMIN_PORT,
    args::{
        common::DataOutput,
        context::{ContextCommand, ContextSetArgs},
    },
    error::{CliError, context::BadContext},
    files,
    output::Output,
    text::table,
    tunnel::Place,
};

/// All contexts of a user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Contexts {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) current: Option<String>,
    #[serde(default)]
    pub(crate) contexts: BTreeMap<String, Context>,
}

/// The settings for one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Context {
    /// The address of a node's admin API. Either `node` or `kubernetes` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) node: Option<String>,
    /// The place of the nodes in Kubernetes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) kubernetes: Option<Place>,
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
    /// The address for clients' calls, if it is not the one that the node tells.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ingress: Option<String>,
    /// The folder in which `outpost dev` runs, if the context is that of a local cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    dir: Option<PathBuf>,
}

/// The operator's certificate and key, and the trusted authorities.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Files {
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
    pub(crate) ca: PathBuf,
}

/// The way in which a context connects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Security {
    Plain,
    /// TLS with a client certificate.
    Certificate(Files),
    /// TLS without a client certificate, to a node of this cluster. Nobody else may see the token, although the
    /// authorities may sign certificates for others.
    Cluster {
        name: String,
        ca: PathBuf,
    },
}

/// Returns the path of the contexts file.
pub(crate) fn path() -> Result<PathBuf, BadContext> {
    let set = |name: &str| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let dir = || set("XDG_CONFIG_HOME").or_else(|| set("HOME").map(|home| home.join(".config")));
    set("OUTPOST_CONTEXTS").or_else(|| dir().map(|dir| dir.join("outpost/contexts.toml"))).ok_or(BadContext::NoHome)
}

impl Contexts {
    /// Reads the user's contexts. A missing file has none.
    pub(crate) fn load() -> Result<Self, BadContext> {
        // Without a home folder there are no contexts.
        let Ok(path) = path() else { return Ok(Self::default()) };
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            Err(error) => return Err(BadContext::File { path, problem: error.to_string() }),
        };
        toml::from_str(&text).map_err(|error| BadContext::File { path, problem: error.message().to_owned() })
    }

    /// Changes the user's contexts. Other processes of the tool wait meanwhile.
    fn edit(change: impl FnOnce(&mut Self) -> Result<(), BadContext>) -> Result<(), BadContext> {
        let path = path()?;
        let bad = |problem: String| BadContext::File { path: path.clone(), problem };
        if let Some(dir) = path.parent() {
            fs::create_dir_all(dir).map_err(|error| bad(error.to_string()))?;
        }
        let lock = fs::File::create(path.with_extension("lock")).map_err(|error| bad(error.to_string()))?;
        lock.lock().map_err(|error| bad(error.to_string()))?;
        let mut contexts = Self::load()?;
        change(&mut contexts)?;
        let text = toml::to_string(&contexts).map_err(|error| bad(error.to_string()))?;
        files::replace(&path, text.as_bytes()).map_err(|error| bad(error.to_string()))
    }

    /// Returns the requested context, or the one for the working directory. Tells the user of a choice that may surprise.
    pub(crate) fn choose(&self, name: Option<&str>) -> Result<Option<&Context>, BadContext> {
        if name.is_some() {
            return self.named(name);
        }
        let here = env::current_dir().unwrap_or_default();
        let name = self.default_in(&here)?;
        let context = self.named(name)?;
        if let (Some(name), Some(dir)) = (name, context.and_then(|context| context.dir.as_ref()))
            && name != self.current.as_deref().unwrap_or_default()
            && (self.current.is_some() || !here.starts_with(dir))
        {
            let _ = writeln!(io::stderr(), "note: this is the cluster of `outpost dev` in {} ({name})", dir.display());
        }
        Ok(context)
    }

    /// Returns the name of the local cluster of this folder, or else the current context, or else the local cluster
    /// at the default address. Any other one belongs to another project.
    fn default_in(&self, here: &Path) -> Result<Option<&str>, BadContext> {
        let mut local: Vec<(&str, &Path)> =
            self.contexts.iter().filter_map(|(name, it)| Some((name.as_str(), it.dir.as_deref()?))).collect();
        let default = format!("127.0.0.1:{ADMIN_PORT}");
        let nearest = here.ancestors().find(|above| local.iter().any(|(_, dir)| dir == above));
        match nearest {
            Some(nearest) => local.retain(|(_, dir)| *dir == nearest),
            None if self.current.is_some() => return Ok(self.current.as_deref()),
            None => local.retain(|(name, _)| self.contexts[*name].node.as_ref() == Some(&default)),
        }
        match local[..] {
            [] => Ok(None),
            [(name, _)] => Ok(Some(name)),
            _ => Err(BadContext::Several(
                local.iter().map(|(name, dir)| format!("{name} in {}", dir.display())).collect(),
            )),
        }
    }

    fn named(&self, name: Option<&str>) -> Result<Option<&Context>, BadContext> {
        match name {
            None | Some("none") => Ok(None),
            Some(name) => match self.contexts.get(name) {
                // An incomplete context must not pass for one without credentials.
                Some(context) if context.way().is_none() => Err(BadContext::Half(name.to_owned())),
                Some(context) => Ok(Some(context)),
                None => Err(self.unknown(name)),
            },
        }
    }

    fn unknown(&self, name: &str) -> BadContext {
        BadContext::Unknown { name: name.to_owned(), known: self.contexts.keys().cloned().collect() }
    }

    fn change(&mut self, command: &ContextCommand) -> Result<(), BadContext> {
        match command {
            ContextCommand::List { .. } => {}
            ContextCommand::Set(args) => {
                if args.name == "none" || args.name.is_empty() {
                    return Err(BadContext::Name(args.name.clone()));
                }
                let context = Context::of(args);
                context.way().ok_or_else(|| BadContext::Half(args.name.clone()))?;
                self.contexts.insert(args.name.clone(), context);
                // The first context becomes the current one.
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
        let kubernetes = args.kubernetes.clone().map(|target| Place {
            target,
            namespace: args.namespace.clone(),
            context: args.kube_context.clone(),
        });
        let node = args.node.as_ref().map(ToString::to_string);
        let cluster = args.cluster.clone();
        Self { node, kubernetes, certificate, key, ca, cluster, token_file, ingress: None, dir: None }
    }

    /// Returns the context of a local cluster.
    pub(crate) fn local(dir: PathBuf, admin: SocketAddr, ingress: SocketAddr, files: Option<Files>) -> Self {
        Self {
            node: Some(admin.to_string()),
            kubernetes: None,
            certificate: files.as_ref().map(|files| files.certificate.clone()),
            key: files.as_ref().map(|files| files.key.clone()),
            ca: files.map(|files| files.ca),
            cluster: None,
            token_file: None,
            ingress: Some(ingress.to_string()),
            dir: Some(dir),
        }
    }

    /// Returns whether this is the context of a local cluster that was killed, and so could not remove it.
    fn is_left_behind(&self) -> bool {
        self.dir.is_some() && self.node.as_ref().is_none_or(|node| TcpStream::connect(node).is_err())
    }

    /// Returns the way to connect, or `None` if the context is incomplete.
    pub(crate) fn way(&self) -> Option<Security> {
        let Self { certificate, key, ca, cluster, .. } = self.clone();
        match (certificate, key, ca, cluster) {
            (None, None, None, None) => Some(Security::Plain),
            (Some(certificate), Some(key), Some(ca), None) => {
                Some(Security::Certificate(Files { certificate, key, ca }))
            }
            (None, None, Some(ca), Some(name)) => Some(Security::Cluster { name, ca }),
            _ => None,
        }
    }
}

pub(crate) async fn run(command: &ContextCommand, out: &mut Output) -> Result<(), CliError> {
    if let ContextCommand::List { output } = command {
        let contexts = Contexts::load()?;
        return match output {
            DataOutput::Table => out.print_told(&listed(&contexts)).await,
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
        let place = context.kubernetes.as_ref().map(ToString::to_string);
        let place = context.node.clone().or(place).unwrap_or_default();
        [current.to_owned(), name.clone(), place, file(&context.certificate), file(&context.token_file)]
    });
    table(["", "NAME", "NODE", "CERTIFICATE", "TOKEN"], rows)
}

/// The context of a running local cluster. It is removed with this value.
#[derive(Debug)]
pub(crate) struct LocalContext {
    pub(crate) name: String,
}

impl LocalContext {
    /// Adds the context. Its name has its port, which no other running cluster has: `dev-7000`.
    pub(crate) fn begin(context: Context) -> Result<Self, BadContext> {
        let port = context.ingress.as_ref().and_then(|address| address.rsplit(':').next());
        let name = format!("dev-{}", port.unwrap_or_default());
        Contexts::edit(|contexts| {
            contexts.contexts.retain(|_, known| !known.is_left_behind());
            contexts.current.take_if(|current| !contexts.contexts.contains_key(current));
            match contexts.contexts.insert(name.clone(), context) {
                Some(known) if known.dir.is_none() => Err(BadContext::Taken(name.clone())),
                _ => Ok(()),
            }
        })?;
        Ok(Self { name })
    }
}

impl Drop for LocalContext {
    fn drop(&mut self) {
        // If this fails, the old context leads to an error with a remedy.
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
    fn written_file_parses_back_unchanged() {
        let mut contexts = two();
        let files = Files { certificate: "/c".into(), key: "/k".into(), ca: "/a".into() };
        let whole =
            Context::local("/shop".into(), ([127, 0, 0, 1], 3).into(), ([127, 0, 0, 1], 2).into(), Some(files.clone()));
        assert_eq!(whole.way(), Some(Security::Certificate(files)));
        contexts.contexts.insert("c".to_owned(), whole);
        let cluster = Context {
            ca: Some("/a".into()),
            cluster: Some("shop".to_owned()),
            token_file: Some("/t".into()),
            ..context("10.0.0.5:1")
        };
        assert_eq!(cluster.way(), Some(Security::Cluster { name: "shop".to_owned(), ca: "/a".into() }));
        contexts.contexts.insert("d".to_owned(), cluster);
        assert_eq!(toml::from_str::<Contexts>(&toml::to_string(&contexts).unwrap()).unwrap(), contexts);
    }

    #[test]
    fn requested_context_wins_over_current_one() {
        let contexts = two();
        assert_eq!(contexts.choose(None).unwrap(), Some(&context("127.0.0.1:1")));
        assert_eq!(contexts.choose(Some("b")).unwrap(), Some(&context("127.0.0.1:2")));
        assert_eq!(contexts.choose(Some("none")).unwrap(), None);
        let unknown = contexts.choose(Some("x")).unwrap_err().to_string();
        assert!(unknown.contains("`x`") && unknown.contains("a, b"), "{unknown}");
        assert_eq!(Contexts::default().choose(None).unwrap(), None);
    }

    #[test]
    fn folder_chooses_among_local_clusters() {
        let mut contexts = two();
        for (name, dir) in [("dev-7000", "/srv/shop"), ("dev-7040", "/srv/shop/admin")] {
            contexts.contexts.insert(name.to_owned(), Context { dir: Some(dir.into()), ..context("127.0.0.1:3") });
        }
        for (here, name) in [("/srv/shop/src", "dev-7000"), ("/srv/shop/admin", "dev-7040"), ("/srv/shop2", "a")] {
            assert_eq!(contexts.default_in(Path::new(here)).unwrap(), Some(name), "{here}");
        }
        contexts.current = None;
        assert_eq!(contexts.default_in(Path::new("/")).unwrap(), None, "both belong to other projects");
        let usual = Context { dir: Some("/srv/shop/admin".into()), ..context("127.0.0.1:7001") };
        contexts.contexts.insert("dev-7000".to_owned(), usual);
        assert_eq!(contexts.default_in(Path::new("/")).unwrap(), Some("dev-7000"));
        let several = contexts.default_in(Path::new("/srv/shop/admin")).unwrap_err().to_string();
        assert!(several.contains("dev-7000 in /srv/shop/admin, dev-7040 in /srv/shop/admin"), "{several}");
    }

    #[test]
    fn context_with_incomplete_credentials_is_refused() {
        let mut contexts = two();
        contexts.contexts.insert("c".to_owned(), Context { key: Some("/k".into()), ..context("127.0.0.1:3") });
        let half = contexts.choose(Some("c")).unwrap_err().to_string();
        assert!(half.contains("`c`") && half.contains("not all"), "{half}");
        assert_eq!(Context { ca: Some("/a".into()), ..context("127.0.0.1:3") }.way(), None);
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
