//! Finds the addresses of other nodes, from a list and a file of seeds. Names of hosts are looked up for as long as the
//! node runs. With the feature `kubernetes`, a seed may also be a Service of Kubernetes, which is watched.
//!
//! chitchat is started without seeds. It looks names up once at the start and then each minute, so a name that appears late
//! would cost a minute. It also reads no files. But it can greet one address at once. So this file finds the seeds, and
//! `gossip` greets them: several at once while the node is alone, and later now and then one that is no live member. So two
//! halves of a cluster find each other again.

#[cfg(feature = "kubernetes-client")]
pub(super) mod kubernetes;
/// A stand-in where the client of Kubernetes is left out. No seed is a Service then.
#[cfg(not(feature = "kubernetes-client"))]
mod kubernetes {
    pub(crate) async fn watch(_: super::Service, _: &[std::net::SocketAddr], _: impl Fn(super::Findings)) {}
}

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use tokio::{
    sync::watch,
    task::{JoinError, JoinSet},
    time::{Instant, timeout},
};
use tracing::{info, warn};

use crate::{
    config::{Seed, Service},
    machine::{disk, net::lookup_host},
};

/// The time between two looks at the file, and between two lookups while nothing is found.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The time between two lookups once something was found.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// The time that a resolver has to answer. A silent resolver must not hold up the other names.
const LOOKUP_LIMIT: Duration = Duration::from_secs(5);
/// The most bytes of a file of seeds: far more than a cluster needs.
const FILE_MAX: u64 = 1 << 20;

/// The places where other nodes may be. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Seeds {
    list: Arc<[String]>,
    file: Option<Arc<Path>>,
    /// This node's own addresses. They are no seeds.
    own: Arc<[SocketAddr]>,
}

/// The addresses that were found, and the problems with the other seeds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Findings {
    addresses: BTreeSet<SocketAddr>,
    problems: BTreeSet<String>,
}

impl Seeds {
    /// Creates seeds. Each is written `HOST:PORT`, or `kubernetes://SERVICE.NAMESPACE:PORT`. `file` has one a line, and `#`
    /// begins a comment.
    pub(crate) fn new(list: Vec<String>, file: Option<PathBuf>, own: Vec<SocketAddr>) -> Self {
        Self { list: list.into(), file: file.map(Into::into), own: own.into() }
    }

    /// Returns whether there is neither a list nor a file.
    pub(crate) fn is_empty(&self) -> bool {
        self.list.is_empty() && self.file.is_none()
    }

    /// Reads the file and looks all names up, once. Leaves out this node's own addresses.
    #[cfg(test)]
    pub(crate) async fn resolve(&self) -> Vec<SocketAddr> {
        self.find().await.addresses.into_iter().collect()
    }

    #[cfg(test)]
    async fn find(&self) -> Findings {
        let (names, problems) = self.names().await;
        self.look_up(&names, problems).await
    }

    /// Keeps `found` current until all its receivers are gone.
    pub(crate) async fn watch(self, found: watch::Sender<Vec<SocketAddr>>) {
        let mut told = BTreeSet::new();
        let mut names = BTreeSet::new();
        let mut services = Services::default();
        let mut due = Instant::now();
        while !found.is_closed() {
            let (now_named, problems) = self.names().await;
            let news = services.news.has_changed().unwrap_or(false);
            if now_named != names || news || Instant::now() >= due {
                names = now_named;
                services.follow(&names, &self.own);
                let mut all = self.look_up(&names, problems).await;
                for Findings { addresses, problems } in services.news.borrow_and_update().values() {
                    all.addresses.extend(addresses);
                    all.problems.extend(problems.iter().cloned());
                }
                let Findings { addresses, problems } = all;
                due = Instant::now() + if addresses.is_empty() { RETRY_INTERVAL } else { REFRESH_INTERVAL };
                for problem in problems.difference(&told) {
                    warn!("{problem}");
                }
                told = problems;
                let addresses: Vec<_> = addresses.into_iter().collect();
                if *found.borrow() != addresses {
                    info!(seeds = ?addresses, "seeds resolved");
                    found.send_replace(addresses);
                }
            }
            // `changed` never fails, since `services` also has the sender.
            let _ = timeout(RETRY_INTERVAL, services.news.changed()).await;
        }
    }

    /// Returns the seeds in the list and in the file as it is now, with the problems of the others.
    async fn names(&self) -> (BTreeSet<Seed>, BTreeSet<String>) {
        let mut names = BTreeSet::new();
        let mut problems = BTreeSet::new();
        for seed in self.list.iter() {
            match Seed::parse(seed) {
                Ok(seed) => drop(names.insert(seed)),
                Err(error) => drop(problems.insert(format!("seed `{seed}` is passed over: {error}"))),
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
                            let line = format!("{}:{number}: seed `{seed}` is passed over: {error}", file.display());
                            problems.insert(line);
                        }
                    }
                }
            }
            Err(error) => {
                problems.insert(format!("can't read the seeds file {}: {error}; it is tried again", file.display()));
            }
        }
        (names, problems)
    }

    async fn look_up(&self, names: &BTreeSet<Seed>, mut problems: BTreeSet<String>) -> Findings {
        let hosts = names.iter().filter_map(|seed| if let Seed::Host(host) = seed { Some(host) } else { None });
        let lookups = hosts.map(|name| async move { (name, resolve(name).await) });
        let mut addresses = BTreeSet::new();
        for (name, response) in join_all(lookups).await {
            match response {
                Ok(response) => addresses.extend(response.into_iter().filter(|address| !self.own.contains(address))),
                Err(error) => drop(problems.insert(format!("can't look up seed `{name}`: {error}; it is tried again"))),
            }
        }
        Findings { addresses, problems }
    }
}

/// Returns the addresses of a seed that is written `HOST:PORT`.
async fn resolve(name: &str) -> io::Result<Vec<SocketAddr>> {
    // An address needs no resolver, not even a broken one.
    if let Ok(address) = name.parse() {
        return Ok(vec![address]);
    }
    match timeout(LOOKUP_LIMIT, lookup_host(name)).await {
        Ok(addresses) => Ok(addresses?.collect()),
        Err(_) => {
            Err(io::Error::new(io::ErrorKind::TimedOut, format!("no answer within {} s", LOOKUP_LIMIT.as_secs())))
        }
    }
}

/// The Services that are watched, each by a task.
#[derive(Debug)]
struct Services {
    tasks: BTreeMap<Service, JoinSet<()>>,
    tell: watch::Sender<BTreeMap<Service, Findings>>,
    news: watch::Receiver<BTreeMap<Service, Findings>>,
}

impl Default for Services {
    fn default() -> Self {
        let (tell, news) = watch::channel(BTreeMap::new());
        Self { tasks: BTreeMap::new(), tell, news }
    }
}

impl Services {
    /// Watches the Services among the seeds, and no others.
    fn follow(&mut self, seeds: &BTreeSet<Seed>, own: &Arc<[SocketAddr]>) {
        let named: BTreeSet<&Service> = seeds
            .iter()
            .filter_map(|seed| if let Seed::Service(service) = seed { Some(service) } else { None })
            .collect();
        // A task that has ended has panicked, and is started again.
        self.tasks.retain(|service, task| named.contains(service) && task.try_join_next().is_none());
        self.tell.send_if_modified(|found| {
            found.retain(|service, _| named.contains(service));
            false
        });
        for service in named {
            self.tasks.entry(service.clone()).or_insert_with(|| {
                let service = service.clone();
                let own = Arc::clone(own);
                let tell = self.tell.clone();
                let mut task = JoinSet::new();
                task.spawn(async move {
                    let key = service.clone();
                    kubernetes::watch(service, &own, |new: Findings| {
                        tell.send_if_modified(|found| found.insert(key.clone(), new.clone()).as_ref() != Some(&new));
                    })
                    .await;
                });
                task
            });
        }
    }
}

/// The reasons why the file of seeds can't be read.
#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error("it has {0} bytes, and {FILE_MAX} are the most")]
    TooLarge(u64),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Task(#[from] JoinError),
}

fn read(path: &Path) -> Result<String, ReadError> {
    let size = std::fs::metadata(path)?.len();
    if size > FILE_MAX {
        return Err(ReadError::TooLarge(size));
    }
    let text = std::fs::read_to_string(path)?;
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
    async fn ended_service_watch_is_restarted() {
        let service = Service::parse("nodes.shop:cluster").unwrap();
        let mut ended = JoinSet::new();
        let task = ended.spawn(async {});
        while !task.is_finished() {
            tokio::task::yield_now().await;
        }
        let mut services = Services::default();
        services.tasks.insert(service.clone(), ended);
        services.follow(&BTreeSet::from([Seed::Service(service.clone())]), &Arc::from([]));
        let watches = services.tasks.get_mut(&service).unwrap();
        assert!(watches.len() == 1 && watches.try_join_next().is_none(), "{watches:?}");
    }

    proptest! {
        #[test]
        fn any_text_is_a_seed_or_refused(text in any::<String>()) {
            let _ = Seed::parse(&text);
        }
    }

    #[tokio::test]
    async fn seeds_of_list_and_file_resolve_without_own_address() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), "# nodes\n\n 127.0.0.2:7002 # two\n127.0.0.9:7002\nnonsense\n127.0.0.2:7002\r\n")
            .unwrap();
        let list = vec!["127.0.0.1:7002".to_owned(), "localhost:7009".to_owned(), "no port".to_owned()];
        let seeds = Seeds::new(list, Some(file.path().to_owned()), vec![address("127.0.0.9:7002")]);
        let resolved = seeds.resolve().await;
        for expected in ["127.0.0.1:7002", "127.0.0.2:7002", "127.0.0.1:7009"] {
            assert!(resolved.contains(&address(expected)), "{expected} in {resolved:?}");
        }
        assert!(!resolved.contains(&address("127.0.0.9:7002")), "not itself: {resolved:?}");
        let problems = seeds.find().await.problems;
        assert!(problems.iter().any(|problem| problem.contains(":5: seed `nonsense`")), "{problems:?}");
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
            assert!(seen.is_ok(), "{text:?} was not seen");
        }
    }
}
