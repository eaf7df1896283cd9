//! `dev`: runs a cluster of an application on this machine.
//!
//! ```text
//! stdin ──▶ command ──┐
//! signals ────────────┤
//! files ──▶ builder ──┼─▶ fleet ─▶ actions ─▶ this file: starts, signals, prints
//! probe ──────────────┤   pure │                  ▲
//! child (a node) ─────┘        └─▶ balancer       │
//!    └── its output ─▶ lines ─────────────────────┘
//! ```

mod balancer;
mod builder;
mod child;
mod command;
mod flags;
mod fleet;
mod lines;
mod overrides;
mod ports;
mod probe;
mod program;
mod project;
mod work_dir;

use std::{
    collections::{BTreeMap, VecDeque},
    ffi::OsString,
    fs,
    future::pending,
    io,
    net::SocketAddr,
    path::Path,
    pin::pin,
    time::Duration,
};

use builder::{Build, BuildEvent, Builder, Source};
use child::{Child, ChildEvent};
use command::Command;
use flags::Flags;
use fleet::{Action, Event, Fleet};
use futures_util::{Stream, StreamExt as _};
use lines::Prefix;
use outpost_identity::Role;
use overrides::Overrides;
use ports::Block;
use probe::Probe;
use project::Project;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    net::TcpListener,
    signal::unix::{Signal, SignalKind, signal},
    sync::{mpsc, watch},
    task::JoinSet,
    time::{self, Instant},
};
use work_dir::{WorkDir, absolute};

use crate::{
    args::dev::DevArgs,
    ca::{Authority, IssuedCertificate},
    connect::Target,
    context::{Context, Files, LocalContext, Security},
    error::{CliError, authority::BadAuthority, dev::BadDev},
    exit,
    output::Output,
    text::{colours, count},
};

pub(crate) async fn run(args: &DevArgs, out: &mut Output) -> Result<(), CliError> {
    let (source, arguments) = source(args).await?;
    let mut signals = Signals::listen().map_err(BadDev::Signals)?;
    let dir = WorkDir::open(&args.dir)?;
    let root = &dir.path;
    let trust = if args.insecure { None } else { Some(Trust::open(root, &flags::cluster(&args.settings))?) };
    let mut builds = pin!(Builder::events(source, args.watch.then(|| root.clone().into())).fuse());
    let operator = trust.as_ref().map(Trust::operator).transpose()?;
    let stdin = Some(BufReader::new(tokio::io::stdin()).lines());
    let mut shell = Shell {
        args,
        arguments,
        dir,
        stdin,
        trust,
        operator,
        ports: Vec::new(),
        claims: Vec::new(),
        overrides: Overrides::default(),
        out,
    };
    let build = tokio::select! {
        biased;
        () = signals.any() => return Ok(()),
        build = shell.first_build(&mut builds) => build?,
    };
    let Some(build) = build else { return Ok(()) };
    let front = shell.claim_ports("the cluster", args.base_port).await?;
    while shell.ports.len() < args.nodes.into() {
        shell.next_ports(front).await?;
    }
    let running = Processes::new(args, front).await?;
    let context = shell.context(front).await?;
    shell.print_header(&build, front, context.as_ref()).await?;
    match shell.run(running, build, builds, &mut signals).await? {
        exit::OK => Ok(()),
        exit::INTERRUPTED => Err(BadDev::Killed.into()),
        _ => Err(BadDev::NoneLeft.into()),
    }
}

/// Returns where the program comes from, and the user's arguments for it.
async fn source(args: &DevArgs) -> Result<(Source, &[OsString]), BadDev> {
    match args.command.split_first().filter(|(first, _)| !first.as_encoded_bytes().starts_with(b"-")) {
        None => Ok((Source::Project(Project::find(args).await?), &args.command)),
        Some((program, arguments)) if project::flags(args).is_empty() => {
            Ok((Source::Program(program::find(program)?), arguments))
        }
        Some((program, _)) => Err(BadDev::BuiltAlready { program: program.display().to_string() }),
    }
}

/// The certificates and keys of the cluster, in a folder beside the nodes' own.
struct Trust {
    dir: String,
    authority: Authority,
    cluster: String,
}

impl Trust {
    fn open(root: &str, cluster: &str) -> Result<Self, BadAuthority> {
        const YEARS: u32 = 10 * 365;
        let dir = format!("{root}/trust");
        let path = Path::new(&dir);
        if !Authority::authorities(path).exists() {
            Authority::init(path, "outpost.local", YEARS)?;
        }
        let authority = Authority::open(path)?;
        Ok(Self { dir, authority, cluster: cluster.to_owned() })
    }

    /// Returns the credentials of the user.
    fn operator(&self) -> Result<Files, BadAuthority> {
        let issued = self.issue(Role::Operator("dev".to_owned()))?;
        let ca = Authority::authorities(Path::new(&self.dir));
        Ok(Files { certificate: issued.certificate, key: issued.key, ca })
    }

    fn issue(&self, role: Role) -> Result<IssuedCertificate, BadAuthority> {
        // A local cluster does not run for longer, and a restarted node gets a new certificate.
        const DAYS: u32 = 90;
        self.authority.issue(&self.cluster, role, DAYS)
    }
}

struct Shell<'a> {
    args: &'a DevArgs,
    /// The user's arguments for the program.
    arguments: &'a [OsString],
    dir: WorkDir,
    stdin: Stdin,
    trust: Option<Trust>,
    /// The credentials of the user, if the cluster has certificates.
    operator: Option<Files>,
    /// The ports, one block for each node.
    ports: Vec<Block>,
    claims: Vec<std::net::TcpListener>,
    overrides: Overrides,
    out: &'a mut Output,
}

impl Shell<'_> {
    /// Waits for a build that succeeds. Only a watcher goes on after one that has failed. Returns `None` if the user quits then.
    async fn first_build(
        &mut self,
        builds: &mut (impl Stream<Item = BuildEvent> + Unpin),
    ) -> Result<Option<Build>, CliError> {
        // Until a build fails, what a script types waits for the nodes.
        let mut has_failed = false;
        loop {
            let event = tokio::select! {
                event = builds.next() => event.ok_or(BadDev::BuildFailed)?,
                Some(line) = typed(&mut self.stdin), if has_failed => {
                    if matches!(command::parse(&line), Ok(Some(Command::Quit))) {
                        return Ok(None);
                    }
                    self.say("no node runs before a build succeeds; `q` quits").await?;
                    continue;
                }
            };
            has_failed = matches!(event, BuildEvent::Failed(_));
            match event {
                BuildEvent::Failed(error) if !self.args.watch || error.exit_code() == exit::USAGE => {
                    return Err(error.into());
                }
                event => {
                    if let Some(build) = self.tell(event).await? {
                        return Ok(Some(build));
                    }
                }
            }
        }
    }

    /// Tells the user what the builder does. Returns its build, if it has one.
    async fn tell(&mut self, event: BuildEvent) -> Result<Option<Build>, CliError> {
        let text = match event {
            BuildEvent::Built(build) => return Ok(Some(build)),
            BuildEvent::Changed(file) => format!("{} has changed", file.display()),
            BuildEvent::Unchanged => "the program is as it was".to_owned(),
            BuildEvent::Failed(error) => format!("{error}; nothing restarts until the next change"),
        };
        self.say(&text).await.map(|()| None)
    }

    async fn claim_ports(&mut self, owner: &str, from: u16) -> Result<Block, CliError> {
        let found = ports::blocks(from).find_map(|block| Some((block, ports::claim(block)?)));
        let (block, claim) = found.ok_or(BadDev::NoPorts { from })?;
        self.claims.push(claim);
        if block.ingress().port() != from {
            self.say(&format!("{owner} has {block}, because ports from {from} on are in use")).await?;
        }
        Ok(block)
    }

    /// Claims the ports of one more node. `front` has those of the balancer.
    async fn next_ports(&mut self, front: Block) -> Result<(), CliError> {
        let from = self.ports.last().unwrap_or(&front).next();
        let block = self.claim_ports(&flags::name(self.ports.len()), from).await?;
        self.ports.push(block);
        Ok(())
    }

    /// Adds a context, so that the tool finds the cluster while this command runs.
    async fn context(&mut self, front: Block) -> Result<Option<LocalContext>, CliError> {
        let dir = absolute(Path::new("."))?;
        match LocalContext::begin(Context::local(dir.into(), front.admin(), front.ingress(), self.operator.clone())) {
            Ok(local) => Ok(Some(local)),
            Err(error) => {
                self.say(&format!("note: the tool does not find this cluster by itself: {error}")).await?;
                Ok(None)
            }
        }
    }

    async fn print_header(
        &mut self,
        build: &Build,
        front: Block,
        context: Option<&LocalContext>,
    ) -> Result<(), CliError> {
        let nodes = count(self.ports.len(), "node");
        let known = &self.dir.known_nodes;
        let state = if known.is_empty() { "new" } else { "from an earlier run; remove the folder to begin anew" };
        let mut lines = vec![format!("{nodes} of {}; data in {} ({state})", build.origin.display(), self.dir.path)];
        lines.push(format!("any     clients {}  operators {}", front.ingress(), front.admin()));
        for (index, block) in self.ports.iter().enumerate() {
            let [ingress, admin, cluster] = [block.ingress(), block.admin(), block.cluster()];
            lines.push(format!("{}  clients {ingress}  operators {admin}  nodes {cluster}", flags::name(index)));
        }
        let started: Vec<String> = (0..self.ports.len()).map(flags::name).collect();
        let others: Vec<&str> = known.iter().filter(|name| !started.contains(name)).map(String::as_str).collect();
        if !others.is_empty() {
            lines.push(format!(
                "note: not started, but part of this cluster: {}. If they are most of its voters, the cluster waits for them: \
                 type `add` for each, or run with --nodes {}. For a new cluster, remove {}",
                others.join(", "),
                others.iter().filter_map(|name| name.strip_prefix("node-")?.parse::<u16>().ok()).max().unwrap_or_default(),
                self.dir.path
            ));
        }
        if self.trust.is_some() {
            lines.push(format!("nodes and operators need certificates, which are in {}/trust", self.dir.path));
        }
        lines.push("in another terminal in this folder: outpost status, outpost move MODULE --to NODE".to_owned());
        lines.extend(context.map(|context| format!("in other folders: export OUTPOST_CONTEXT={}", context.name)));
        lines.push(format!("here: {}", command::HELP));
        for line in lines {
            self.say(&line).await?;
        }
        Ok(())
    }

    /// Runs the nodes until all have ended, and returns the exit code.
    async fn run(
        &mut self,
        mut running: Processes,
        build: Build,
        mut builds: impl Stream<Item = BuildEvent> + Unpin,
        signals: &mut Signals,
    ) -> Result<u8, CliError> {
        let built = running.add(build);
        let mut actions = VecDeque::from(running.fleet.on_event(built));
        loop {
            // The balancer learns first, so that it sends nobody to a node that is told to stop.
            running.balance(&self.ports);
            while let Some(action) = actions.pop_front() {
                match action {
                    Action::End(code) => return Ok(code),
                    action => actions.extend(self.act(action, &mut running).await?),
                }
            }
            let event = tokio::select! {
                Some(news) = running.news.recv() => match news {
                    ChildEvent::Line { node, line } => {
                        self.overrides.read(node, &line);
                        self.print(Some(node), &line).await?;
                        continue;
                    }
                    ChildEvent::Exited { node, .. } if self.overrides.take_refusal(node) => {
                        self.say("this change of state can't be rolled back; the node starts with its override").await?;
                        actions.push_back(Action::Start(node));
                        continue;
                    }
                    ChildEvent::Exited { node, how } => Event::Exited { node, how },
                },
                Some(Ok(event)) = running.waits.join_next() => event,
                Some(event) = builds.next() => match self.tell(event).await? {
                    Some(build) => running.add(build),
                    None => continue,
                },
                () = signals.any() => Event::Interrupt,
                line = typed(&mut self.stdin) => match line.as_deref().map(command::parse) {
                    Some(Ok(None)) => continue,
                    Some(Ok(Some(command))) => Event::Typed(command),
                    Some(Err(error)) => {
                        self.say(&error.to_string()).await?;
                        continue;
                    }
                    None => {
                        self.stdin = None;
                        Event::StdinClosed
                    }
                },
            };
            actions.extend(running.fleet.on_event(event));
        }
    }

    /// Performs an action. Returns the actions that follow from it.
    async fn act(&mut self, action: Action, running: &mut Processes) -> Result<Vec<Action>, CliError> {
        match action {
            Action::Say(text) => self.say(&text).await?,
            Action::Start(node) => {
                if let Err(how) = self.start(node, running).await? {
                    return Ok(running.fleet.on_event(Event::Exited { node, how }));
                }
            }
            Action::Signal(node, stop) => {
                if let Some(Some(child)) = running.children.get(node) {
                    child.signal(stop);
                }
            }
            Action::Deadline(node, run) => {
                let limit = self.args.stop_timeout;
                running.waits.spawn(async move {
                    time::sleep(limit).await;
                    Event::DeadlinePassed { node, run }
                });
            }
            Action::Probe(node, run) => {
                // A node that has got no ports has not started.
                if let Some(health) = self.ports.get(node).map(|ports| ports.health()) {
                    let way = self.operator.clone().map_or(Security::Plain, Security::Certificate);
                    let nodes = self.ports.iter().map(|ports| Target::local(ports.admin().port(), &way));
                    let nodes = nodes.collect::<Result<_, _>>()?;
                    let ready = Probe { node, health, nodes, same_build: running.fleet.same_build(node) }.ready();
                    running.waits.spawn(async move { Event::Probed { node, run, ready: ready.await } });
                }
            }
            // The main loop handles this action.
            Action::End(_) => {}
        }
        Ok(Vec::new())
    }

    /// Starts a node, or returns the reason why it can't start.
    async fn start(&mut self, node: usize, running: &mut Processes) -> Result<Result<(), String>, CliError> {
        while self.ports.len() <= node {
            match self.next_ports(running.front).await {
                Ok(()) => {}
                Err(CliError::Dev(error)) => return Ok(Err(error.to_string())),
                Err(error) => return Err(error),
            }
        }
        // Collects the tasks of earlier runs.
        while running.tasks.try_join_next().is_some() {}
        running.children.resize_with(self.ports.len(), || None);
        let program = match self.program_of(node, &running.builds[&running.fleet.wanted()]) {
            Ok(program) => program,
            Err(error) => return Ok(Err(error.to_string())),
        };
        match Child::start(&program, node, running.reporter.clone(), &mut running.tasks) {
            Ok(child) => running.children[node] = Some(child),
            Err(error) => return Ok(Err(format!("can't start {}: {error}", program.path.display()))),
        }
        Ok(Ok(()))
    }

    fn program_of(&self, node: usize, build: &Build) -> Result<child::Program, CliError> {
        let data_dir = flags::data_dir(&self.dir.path, node);
        fs::create_dir_all(&data_dir).map_err(|error| BadDev::Dir { path: data_dir.clone().into(), error })?;
        if let Some(trust) = &self.trust {
            trust.issue(Role::Node(flags::name(node)))?;
        }
        let settings: Vec<_> = self.overrides.setting().into_iter().chain(self.args.settings.clone()).collect();
        let flags = Flags {
            node,
            trust: self.trust.as_ref().map(|trust| trust.dir.as_str()),
            ports: &self.ports,
            dir: &self.dir.path,
            // Nodes that are added later join the existing cluster.
            begin_with: usize::from(self.args.nodes),
            settings: &settings,
        };
        let arguments = flags.arguments().into_iter().map(Into::into).chain(self.arguments.iter().cloned());
        Ok(child::Program {
            path: build.path(),
            arguments: arguments.collect(),
            colours: colours(),
            lock: self.dir.lock()?,
        })
    }

    async fn say(&mut self, text: &str) -> Result<(), CliError> {
        self.print(None, text).await
    }

    async fn print(&mut self, node: Option<usize>, line: &str) -> Result<(), CliError> {
        let prefix = Prefix { nodes: self.ports.len().max(usize::from(self.args.nodes)), colours: colours() };
        self.out.print(&format!("{}{line}", prefix.of(node))).await
    }
}

/// The nodes as processes.
struct Processes {
    fleet: Fleet,
    children: Vec<Option<Child>>,
    /// The tasks that own the processes, and those of the balancer. Dropping the tasks kills the processes.
    tasks: JoinSet<()>,
    /// The deadlines and the probes.
    waits: JoinSet<Event>,
    reporter: mpsc::Sender<ChildEvent>,
    news: mpsc::Receiver<ChildEvent>,
    /// The builds that nodes may start with, by their numbers.
    builds: BTreeMap<u64, Build>,
    last_build: u64,
    /// The ports of the balancer, and the addresses behind each.
    front: Block,
    clients: watch::Sender<Vec<SocketAddr>>,
    operators: watch::Sender<Vec<SocketAddr>>,
}

impl Processes {
    /// The size of the queue between the nodes and the terminal. A node waits while the queue is full.
    const QUEUE: usize = 256;

    /// Starts the balancer, and no node yet.
    async fn new(args: &DevArgs, front: Block) -> Result<Self, BadDev> {
        let (reporter, news) = mpsc::channel(Self::QUEUE);
        let clients = watch::Sender::default();
        let operators = watch::Sender::default();
        let mut tasks = JoinSet::new();
        for (address, backends) in [(front.ingress(), &clients), (front.admin(), &operators)] {
            let listener = TcpListener::bind(address).await.map_err(|error| BadDev::Listen { address, error })?;
            tasks.spawn(balancer::serve(listener, backends.subscribe()));
        }
        Ok(Self {
            fleet: Fleet::new(args.nodes.into(), args.watch),
            children: Vec::new(),
            tasks,
            waits: JoinSet::new(),
            reporter,
            news,
            builds: BTreeMap::new(),
            last_build: 0,
            front,
            clients,
            operators,
        })
    }

    /// Keeps a build, and returns the event that tells the fleet of it.
    fn add(&mut self, build: Build) -> Event {
        self.builds.retain(|number, _| self.fleet.needs(*number));
        self.last_build += 1;
        self.builds.insert(self.last_build, build);
        Event::Built(self.last_build)
    }

    /// Tells the balancer which nodes may get connections.
    fn balance(&self, ports: &[Block]) {
        let of = |nodes: Vec<usize>| nodes.into_iter().filter_map(|node| ports.get(node).copied());
        self.clients.send_replace(of(self.fleet.ready()).map(Block::ingress).collect());
        self.operators.send_replace(of(self.fleet.reachable()).map(Block::admin).collect());
    }
}

/// The lines that the user types. `None` once they have ended.
type Stdin = Option<tokio::io::Lines<BufReader<tokio::io::Stdin>>>;

/// Reads a typed line. Returns `None` at the end of stdin.
async fn typed(stdin: &mut Stdin) -> Option<String> {
    match stdin {
        Some(lines) => lines.next_line().await.ok().flatten(),
        None => pending().await,
    }
}

/// The signals that ask a program to end: SIGINT, SIGTERM, and SIGHUP from a closed terminal.
struct Signals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Signal,
    last: Option<Instant>,
}

impl Signals {
    fn listen() -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: signal(SignalKind::hangup())?,
            last: None,
        })
    }

    /// Waits for a signal. Signals within 300 ms of each other count as one, since a parent process may forward its own
    /// copy.
    async fn any(&mut self) {
        const ONE_WISH: Duration = Duration::from_millis(300);
        loop {
            tokio::select! {
                _ = self.interrupt.recv() => {}
                _ = self.terminate.recv() => {}
                _ = self.hangup.recv() => {}
            }
            if self.last.is_none_or(|last| last.elapsed() > ONE_WISH) {
                self.last = Some(Instant::now());
                return;
            }
        }
    }
}
