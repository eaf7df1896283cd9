//! Seed discovery from a static list, a seeds file, DNS, or Kubernetes.
//!
//! Hostnames are re-resolved periodically for as long as the node runs. With the `kubernetes` feature, a seed can also
//! be a Kubernetes Service, whose endpoints are watched.
//!
//! chitchat's built-in seed support is not used, because it cannot read files and only resolves names once a minute,
//! which would delay joining when a DNS record appears late. Instead, this module resolves the seeds and the `gossip`
//! module contacts them directly. While the node has no peers, it contacts several seeds at a time. After that, it
//! occasionally contacts a seed that is not a live member, which allows a partitioned cluster to heal.

#[cfg(feature = "kubernetes-client")]
pub(crate) mod kubernetes;
/// Stub used in builds without the Kubernetes client. These builds do not support Kubernetes Services as seeds.
#[cfg(not(feature = "kubernetes-client"))]
mod kubernetes {
    pub(crate) async fn watch(
        _: super::KubernetesService,
        _: &[std::net::SocketAddr],
        _: impl Fn(super::ResolvedSeeds),
    ) {
    }
}

use std::{
    collections::BTreeSet,
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use indexmap::{IndexMap, IndexSet};
use outpost_core::{
    config::{KubernetesService, Seed},
    machine::{disk, net::lookup_host},
};
use tokio::{
    sync::watch,
    task::{JoinError, JoinSet},
    time::{Instant, timeout},
};
use tracing::{debug, warn};

/// Interval for polling the seeds file, and for repeating DNS lookups while no address has been found.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between DNS lookups once at least one address has been found.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// Timeout for a DNS lookup, so that one unresponsive lookup does not hold up the other seeds.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of the seeds file, in bytes.
const FILE_MAX: u64 = 1 << 20;

/// The configured sources of seed addresses.
///
/// This type is cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Seeds {
    list: Arc<[String]>,
    file: Option<Arc<Path>>,
    /// The local node's addresses, which are excluded from the results.
    own: Arc<[SocketAddr]>,
}

/// The result of resolving seeds: the addresses found, and an error message for each seed that failed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct ResolvedSeeds {
    addresses: BTreeSet<SocketAddr>,
    problems: BTreeSet<String>,
}

impl Seeds {
    /// Creates a seed source from a static list and an optional file.
    ///
    /// Each seed has the form `HOST:PORT` or `kubernetes://SERVICE.NAMESPACE:PORT`. The file contains one seed per
    /// line, and `#` starts a comment.
    pub fn new(list: Vec<String>, file: Option<PathBuf>, own: Vec<SocketAddr>) -> Self {
        Self { list: list.into(), file: file.map(Into::into), own: own.into() }
    }

    /// Returns `true` if neither a seed list nor a seeds file is configured.
    pub fn is_empty(&self) -> bool {
        self.list.is_empty() && self.file.is_none()
    }

    /// Resolves all seeds once, excluding the local node's addresses.
    #[cfg(test)]
    pub async fn resolve(&self) -> Vec<SocketAddr> {
        self.find().await.addresses.into_iter().collect()
    }

    #[cfg(test)]
    async fn find(&self) -> ResolvedSeeds {
        let (names, problems) = self.names().await;
        self.look_up(&names, problems).await
    }

    /// Publishes the current seed addresses to `found` until all receivers have been dropped.
    pub async fn watch(self, found: watch::Sender<Vec<SocketAddr>>) {
        let mut reported = BTreeSet::new();
        let mut names = BTreeSet::new();
        let mut services = ServiceWatches::default();
        let mut due = Instant::now();
        while !found.is_closed() {
            let (current_names, problems) = self.names().await;
            let updates = services.updates.has_changed().unwrap_or(false);
            if current_names != names || updates || Instant::now() >= due {
                names = current_names;
                services.follow(&names, &self.own);
                let mut all = self.look_up(&names, problems).await;
                for ResolvedSeeds { addresses, problems } in services.updates.borrow_and_update().values() {
                    all.addresses.extend(addresses);
                    all.problems.extend(problems.iter().cloned());
                }
                let ResolvedSeeds { addresses, problems } = all;
                due = Instant::now() + if addresses.is_empty() { RETRY_INTERVAL } else { REFRESH_INTERVAL };
                // Only log new problems, since a persistent one would otherwise be repeated on every retry.
                for problem in problems.difference(&reported) {
                    warn!("{problem}");
                }
                reported = problems;
                let addresses: Vec<_> = addresses.into_iter().collect();
                if *found.borrow() != addresses {
                    debug!(seeds = ?addresses, "resolved seeds");
                    found.send_replace(addresses);
                }
            }
            // `changed` cannot fail, because `services` also holds the sender.
            let _ = timeout(RETRY_INTERVAL, services.updates.changed()).await;
        }
    }

    /// Parses the seed list and the current contents of the seeds file, returning the valid seeds and any errors.
    async fn names(&self) -> (BTreeSet<Seed>, BTreeSet<String>) {
        let mut names = BTreeSet::new();
        let mut problems = BTreeSet::new();
        for seed in self.list.iter() {
            match Seed::parse(seed) {
                Ok(seed) => drop(names.insert(seed)),
                Err(error) => drop(problems.insert(format!("ignoring invalid seed `{seed}`: {error}"))),
            }
        }
        let Some(file) = self.file.clone() else { return (names, problems) };
        let path = file.clone();
        match disk::blocking(move || read(&path)).await.unwrap_or_else(|error| Err(error.into())) {
            Ok(text) => {
                for (number, line) in (1..).zip(text.lines()) {
                    let seed = line.split('#').next().unwrap_or_default().trim();
                    if seed.is_empty() {
                        continue;
                    }
                    match Seed::parse(seed) {
                        Ok(seed) => drop(names.insert(seed)),
                        Err(error) => {
                            let line = format!("{}:{number}: ignoring invalid seed `{seed}`: {error}", file.display());
                            problems.insert(line);
                        }
                    }
                }
            }
            Err(error) => {
                problems.insert(format!("failed to read seeds file `{}`: {error}; retrying", file.display()));
            }
        }
        (names, problems)
    }

    async fn look_up(&self, names: &BTreeSet<Seed>, mut problems: BTreeSet<String>) -> ResolvedSeeds {
        let hosts = names.iter().filter_map(|seed| if let Seed::Host(host) = seed { Some(host) } else { None });
        let lookups = hosts.map(|name| async move { (name, resolve(name).await) });
        let mut addresses = BTreeSet::new();
        for (name, response) in join_all(lookups).await {
            match response {
                Ok(response) => addresses.extend(response.into_iter().filter(|address| !self.own.contains(address))),
                Err(error) => drop(problems.insert(format!("failed to resolve seed `{name}`: {error}; retrying"))),
            }
        }
        ResolvedSeeds { addresses, problems }
    }
}

/// Resolves a `HOST:PORT` seed to its socket addresses.
async fn resolve(name: &str) -> io::Result<Vec<SocketAddr>> {
    // Bypass the resolver for IP addresses, so that they work even when DNS is broken.
    if let Ok(address) = name.parse() {
        return Ok(vec![address]);
    }
    match timeout(LOOKUP_TIMEOUT, lookup_host(name)).await {
        Ok(addresses) => Ok(addresses?.collect()),
        Err(_) => Err(io::Error::new(
            io::ErrorKind::TimedOut,
            format!("DNS lookup timed out after {}s", LOOKUP_TIMEOUT.as_secs()),
        )),
    }
}

/// A set of Kubernetes Service watches, each running in its own task.
#[derive(Debug)]
struct ServiceWatches {
    tasks: IndexMap<KubernetesService, JoinSet<()>>,
    publish: watch::Sender<IndexMap<KubernetesService, ResolvedSeeds>>,
    updates: watch::Receiver<IndexMap<KubernetesService, ResolvedSeeds>>,
}

impl Default for ServiceWatches {
    fn default() -> Self {
        let (publish, updates) = watch::channel(IndexMap::new());
        Self { tasks: IndexMap::new(), publish, updates }
    }
}

impl ServiceWatches {
    /// Starts a watch for each Service in `seeds`, and stops the watches that are no longer needed.
    fn follow(&mut self, seeds: &BTreeSet<Seed>, own: &Arc<[SocketAddr]>) {
        let named: IndexSet<&KubernetesService> = seeds
            .iter()
            .filter_map(|seed| if let Seed::KubernetesService(service) = seed { Some(service) } else { None })
            .collect();
        // A watch task only exits if it panics. Removing it here causes it to be respawned below.
        self.tasks.retain(|service, task| named.contains(service) && task.try_join_next().is_none());
        // There is no need to notify, because the caller reads the map right after this call.
        self.publish.send_if_modified(|found| {
            found.retain(|service, _| named.contains(service));
            false
        });
        for service in named {
            self.tasks.entry(service.clone()).or_insert_with(|| {
                let service = service.clone();
                let own = Arc::clone(own);
                let publish = self.publish.clone();
                let mut task = JoinSet::new();
                task.spawn(async move {
                    let key = service.clone();
                    kubernetes::watch(service, &own, |new: ResolvedSeeds| {
                        publish.send_if_modified(|found| found.insert(key.clone(), new.clone()).as_ref() != Some(&new));
                    })
                    .await;
                });
                task
            });
        }
    }
}

/// Error returned when the seeds file cannot be read.
#[derive(Debug, thiserror::Error)]
enum SeedsFileError {
    #[error("file is {0} bytes, which exceeds the limit of {FILE_MAX}")]
    TooLarge(u64),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Task(#[from] JoinError),
}

fn read(path: &Path) -> Result<String, SeedsFileError> {
    let size = std::fs::metadata(path)?.len();
    if size > FILE_MAX {
        return Err(SeedsFileError::TooLarge(size));
    }
    let text = std::fs::read_to_string(path)?;
    // Some editors prepend a byte order mark, which would make the first seed invalid.
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use proptest::prelude::*;
    use tokio::task::JoinSet;

    use super::*;

    fn address(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[cfg(feature = "kubernetes-client")]
    #[tokio::test]
    async fn exited_service_watch_is_restarted() {
        let service = KubernetesService::parse("nodes.shop:cluster").unwrap();
        let mut ended = JoinSet::new();
        let task = ended.spawn(async {});
        while !task.is_finished() {
            tokio::task::yield_now().await;
        }
        let mut services = ServiceWatches::default();
        services.tasks.insert(service.clone(), ended);
        services.follow(&BTreeSet::from([Seed::KubernetesService(service.clone())]), &Arc::from([]));
        let watches = services.tasks.get_mut(&service).unwrap();
        assert!(watches.len() == 1 && watches.try_join_next().is_none(), "{watches:?}");
    }

    proptest! {
        #[test]
        fn parsing_a_seed_never_panics(text in any::<String>()) {
            let _ = Seed::parse(&text);
        }
    }

    #[tokio::test]
    async fn list_and_file_seeds_resolve_without_own_address() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), "# nodes\n\n 127.0.0.2:7002 # two\n127.0.0.9:7002\nnonsense\n127.0.0.2:7002\r\n")
            .unwrap();
        let list = vec!["127.0.0.1:7002".to_owned(), "localhost:7009".to_owned(), "no port".to_owned()];
        let seeds = Seeds::new(list, Some(file.path().to_owned()), vec![address("127.0.0.9:7002")]);
        let resolved = seeds.resolve().await;
        for expected in ["127.0.0.1:7002", "127.0.0.2:7002", "127.0.0.1:7009"] {
            assert!(resolved.contains(&address(expected)), "{expected} in {resolved:?}");
        }
        assert!(!resolved.contains(&address("127.0.0.9:7002")), "own address should be excluded: {resolved:?}");
        let problems = seeds.find().await.problems;
        assert!(
            problems.iter().any(|problem| problem.contains(":5: ignoring invalid seed `nonsense`")),
            "{problems:?}"
        );
        assert!(problems.iter().any(|problem| problem.contains("seed `no port`")), "{problems:?}");
    }

    #[tokio::test]
    async fn byte_order_mark_does_not_hide_the_first_seed() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), "\u{feff}127.0.0.2:7002\n").unwrap();
        let found = Seeds::new(Vec::new(), Some(file.path().to_owned()), Vec::new()).find().await;
        assert_eq!(found.addresses, BTreeSet::from([address("127.0.0.2:7002")]));
    }

    #[tokio::test]
    async fn missing_seed_file_is_reported_and_other_seeds_are_used() {
        let seeds = Seeds::new(vec!["127.0.0.1:7002".to_owned()], Some("/does/not/exist".into()), Vec::new());
        let found = seeds.find().await;
        assert_eq!(found.addresses, BTreeSet::from([address("127.0.0.1:7002")]));
        assert!(found.problems.iter().any(|problem| problem.contains("/does/not/exist")));
    }

    #[tokio::test]
    async fn unknown_seed_host_is_reported_and_other_seeds_are_used() {
        let list = vec!["nowhere.invalid:7002".to_owned(), "127.0.0.1:7002".to_owned()];
        let found = Seeds::new(list, None, Vec::new()).find().await;
        assert_eq!(found.addresses, BTreeSet::from([address("127.0.0.1:7002")]));
        assert!(found.problems.iter().any(|problem| problem.contains("nowhere.invalid")), "{found:?}");
    }

    #[tokio::test]
    async fn changed_seed_file_is_read_again() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (found, mut known) = watch::channel(Vec::new());
        let mut tasks = JoinSet::new();
        tasks.spawn(Seeds::new(Vec::new(), Some(file.path().to_owned()), Vec::new()).watch(found));
        for text in ["127.0.0.1:1\n", "127.0.0.1:1\n127.0.0.1:2\n", "127.0.0.1:2\n"] {
            fs::write(file.path(), text).unwrap();
            let expected: Vec<SocketAddr> = text.lines().map(address).collect();
            let seen = timeout(Duration::from_secs(5), known.wait_for(|known| *known == expected)).await;
            assert!(seen.is_ok(), "seeds {text:?} were not picked up");
        }
    }
}
