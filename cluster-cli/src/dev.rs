//! The `dev` command, which runs an application as a local cluster.
//!
//! ```text
//! stdin ──▶ command ──┐
//! signals ────────────┤
//! files ──▶ builder ──┼─▶ fleet ─▶ actions ─▶ this module: spawn, signal, print
//! probe ──────────────┤   pure │                  ▲
//! child (a node) ─────┘        └─▶ balancer       │
//!    └── its output ─▶ lines ─────────────────────┘
//! ```

mod balancer;
mod builder;
mod child;
mod command;
mod database;
mod flags;
mod fleet;
mod lines;
mod notes;
mod overrides;
mod ports;
mod probe;
mod program;
mod project;
mod settings;
mod work_dir;
mod workspace;

use std::{
    collections::{BTreeMap, VecDeque},
    ffi::OsString,
    future::pending,
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use builder::{Build, BuildEvent, Builder, ProgramSource};
use child::{Child, ChildEvent};
use command::ConsoleCommand;
use database::DevCluster;
use flags::NodeFlags;
use fleet::{Fleet, FleetAction, FleetEvent};
use futures_util::{Stream, StreamExt as _};
use lines::LinePrefix;
use outpost_migrate::local::DevServer;
use overrides::Overrides;
use ports::PortBlock;
use probe::Probe;
use project::Project;
use settings::NodeSettings;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    net::TcpListener,
    signal::unix::{Signal, SignalKind, signal},
    sync::{mpsc, watch},
    task::JoinSet,
    time::{self, Instant},
};
use work_dir::{SecretFile, WorkDir, absolute};

use crate::{
    args::dev::DevArgs,
    connect::AdminTarget,
    context::{ConnectionSecurity, Context, LocalContext},
    error::{CliError, dev::DevError},
    exit,
    output::Output,
    text::{colors, count},
};

pub(crate) async fn run(args: &DevArgs, out: &mut Output) -> Result<(), CliError> {
    let (mut source, arguments) = source(args).await?;
    // Install the signal handlers before building, so that Ctrl-C during the first build exits cleanly.
    let mut signals = Signals::listen().map_err(DevError::Signals)?;
    let dir = WorkDir::open(&args.dir)?;
    let root = &dir.path;
    let secret = if args.insecure { None } else { Some(dir.secret()?) };
    let mut database = None;
    if let ProgramSource::Project(project) = &mut source {
        let secret = secret.as_ref().map(|secret| secret.value.as_str());
        let cluster = DevCluster { dir: root, secret, settings: NodeSettings::new(&args.settings, arguments) };
        database = tokio::select! {
            biased;
            () = signals.any() => return Ok(()),
            opened = project.open_database(&cluster) => opened?,
        };
    }
    let (database, description) = database.unzip();
    let mut builds = pin!(Builder::events(source, args.watch.then(|| root.clone().into())).fuse());
    let stdin = Some(BufReader::new(tokio::io::stdin()).lines());
    let mut session = DevSession {
        args,
        arguments,
        dir,
        stdin,
        secret,
        database,
        ports: Vec::new(),
        claims: Vec::new(),
        overrides: Overrides::default(),
        out,
    };
    if let Some(description) = description {
        session.print_status(&description).await?;
    }
    let build = tokio::select! {
        biased;
        () = signals.any() => return Ok(()),
        build = session.first_build(&mut builds) => build?,
    };
    let Some(build) = build else { return Ok(()) };
    let front = session.claim_ports("the cluster", args.base_port).await?;
    while session.ports.len() < args.nodes.into() {
        session.next_ports(front).await?;
    }
    let running = Processes::new(args, front).await?;
    let context = session.context(front).await?;
    session.print_header(&build, front, context.as_ref()).await?;
    match session.run(running, build, builds, &mut signals).await? {
        exit::OK => Ok(()),
        exit::INTERRUPTED => Err(DevError::Killed.into()),
        _ => Err(DevError::AllExited.into()),
    }
}

/// Determines whether to build the current project or run a prebuilt program, and returns the arguments to pass to it.
async fn source(args: &DevArgs) -> Result<(ProgramSource, &[OsString]), DevError> {
    // A first argument that starts with `-` is a flag for the project's binary rather than a program name.
    match args.command.split_first().filter(|(first, _)| !first.as_encoded_bytes().starts_with(b"-")) {
        None => Ok((ProgramSource::Project(Box::new(Project::find(args).await?)), &args.command)),
        Some((program, arguments)) if project::flags(args).is_empty() => {
            Ok((ProgramSource::Program(program::find(program)?), arguments))
        }
        Some((program, _)) => Err(DevError::BuildFlagsWithProgram { program: program.display().to_string() }),
    }
}

/// The I/O side of `outpost dev`, which feeds events to the [`Fleet`] state machine and executes the resulting actions.
struct DevSession<'a> {
    args: &'a DevArgs,
    /// Extra arguments to pass to every node.
    arguments: &'a [OsString],
    dir: WorkDir,
    stdin: ConsoleInput,
    /// The cluster secret, or `None` with `--insecure`.
    secret: Option<SecretFile>,
    /// Set if the project uses SQL.
    database: Option<Arc<DevServer>>,
    /// Port block assigned to each node.
    ports: Vec<PortBlock>,
    /// Sockets held open to keep other `outpost dev` processes from using the same port blocks.
    claims: Vec<std::net::TcpListener>,
    overrides: Overrides,
    out: &'a mut Output,
}

impl DevSession<'_> {
    /// Waits for the first successful build, or returns `None` if the user quits first.
    ///
    /// A failed build is an error unless `--watch` is enabled.
    async fn first_build(
        &mut self,
        builds: &mut (impl Stream<Item = BuildEvent> + Unpin),
    ) -> Result<Option<Build>, CliError> {
        // Only read stdin after a failed build. Otherwise, commands piped in by a script would be consumed before the
        // nodes exist.
        let mut has_failed = false;
        loop {
            let event = tokio::select! {
                event = builds.next() => event.ok_or(DevError::BuildFailed)?,
                Some(line) = typed(&mut self.stdin), if has_failed => {
                    if matches!(command::parse(&line), Ok(Some(ConsoleCommand::Quit))) {
                        return Ok(None);
                    }
                    self.print_status("nodes will start once a build succeeds; type `q` to quit").await?;
                    continue;
                }
            };
            has_failed = matches!(event, BuildEvent::Failed(_));
            match event {
                BuildEvent::Failed(error) if !self.args.watch || error.exit_code() == exit::USAGE => {
                    return Err(error.into());
                }
                event => {
                    if let Some(build) = self.report_build(event).await? {
                        return Ok(Some(build));
                    }
                }
            }
        }
    }

    /// Prints a status line for a build event, or returns the build if the event carries one.
    async fn report_build(&mut self, event: BuildEvent) -> Result<Option<Build>, CliError> {
        let text = match event {
            BuildEvent::Built(build) => return Ok(Some(build)),
            BuildEvent::Changed(file) => format!("{} changed", file.display()),
            BuildEvent::Note(text) => text,
            BuildEvent::Unchanged => "binary is unchanged; no restart needed".to_owned(),
            BuildEvent::Failed(error) => format!("{error}; waiting for changes"),
        };
        self.print_status(&text).await.map(|()| None)
    }

    /// Reserves the first free port block at or after `from`.
    async fn claim_ports(&mut self, owner: &str, from: u16) -> Result<PortBlock, CliError> {
        let found = ports::blocks(from).find_map(|block| Some((block, ports::claim(block)?)));
        let (block, claim) = found.ok_or(DevError::NoPorts { from })?;
        self.claims.push(claim);
        if block.ingress().port() != from {
            self.print_status(&format!("ports starting at {from} are in use; using {block} for {owner}")).await?;
        }
        Ok(block)
    }

    /// Reserves a port block for the next node. `front` is the load balancer's block.
    async fn next_ports(&mut self, front: PortBlock) -> Result<(), CliError> {
        let from = self.ports.last().unwrap_or(&front).next();
        let block = self.claim_ports(&flags::name(self.ports.len()), from).await?;
        self.ports.push(block);
        Ok(())
    }

    fn secret_path(&self) -> Option<PathBuf> {
        self.secret.as_ref().map(|secret| secret.path.clone())
    }

    /// Registers a temporary context so that other `outpost` commands can find this cluster.
    async fn context(&mut self, front: PortBlock) -> Result<Option<LocalContext>, CliError> {
        let dir = absolute(Path::new("."))?;
        match LocalContext::begin(Context::local(dir.into(), front.admin(), front.ingress(), self.secret_path())) {
            Ok(local) => Ok(Some(local)),
            Err(error) => {
                self.print_status(&format!(
                    "note: failed to create a context, so other commands will not find this cluster automatically: \
                     {error}"
                ))
                .await?;
                Ok(None)
            }
        }
    }

    async fn print_header(
        &mut self,
        build: &Build,
        front: PortBlock,
        context: Option<&LocalContext>,
    ) -> Result<(), CliError> {
        let nodes = count(self.ports.len(), "node");
        let state = if self.dir.is_new { "new" } else { "from an earlier run; delete it to start fresh" };
        let program = build.origin.display();
        let mut lines = vec![format!("running {nodes} of {program}; data in {} ({state})", self.dir.path)];
        lines.push(format!("any     ingress {}  admin {}", front.ingress(), front.admin()));
        for (index, block) in self.ports.iter().enumerate() {
            let [ingress, admin, cluster] = [block.ingress(), block.admin(), block.cluster()];
            lines.push(format!("{}  ingress {ingress}  admin {admin}  cluster {cluster}", flags::name(index)));
        }
        let elsewhere = context.map(|context| format!(" (elsewhere, export OUTPOST_CONTEXT={})", context.name));
        let elsewhere = elsewhere.unwrap_or_default();
        lines.push(format!("try `outpost status` in another terminal in this directory{elsewhere}"));
        lines.push(format!("commands: {}", command::HELP));
        for line in lines {
            self.print_status(&line).await?;
        }
        Ok(())
    }

    /// Runs the main event loop until all nodes have exited, and returns the exit code.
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
            // Update the load balancer before acting, so that new connections aren't routed to a node that is about to
            // be stopped.
            running.balance(&self.ports);
            while let Some(action) = actions.pop_front() {
                match action {
                    FleetAction::End(code) => return Ok(code),
                    action => actions.extend(self.act(action, &mut running).await?),
                }
            }
            let event = tokio::select! {
                Some(event) = running.child_events.recv() => match event {
                    ChildEvent::Line { node, line } => {
                        self.overrides.read(node, &line);
                        self.print(Some(node), &line).await?;
                        continue;
                    }
                    // The fleet is not notified of this exit, because it would treat it as a failure of the build.
                    ChildEvent::Exited { node, .. } if self.overrides.take_restart_request(node) => {
                        self.print_status(
                            "this state change cannot be rolled back; restarting the node with \
                             `cluster.allow_incompatible` set").await?;
                        actions.push_back(FleetAction::Start(node));
                        continue;
                    }
                    ChildEvent::Exited { node, exit_reason } => FleetEvent::Exited { node, exit_reason },
                },
                Some(Ok(event)) = running.waits.join_next() => event,
                Some(event) = builds.next() => match self.report_build(event).await? {
                    Some(build) => running.add(build),
                    None => continue,
                },
                () = signals.any() => FleetEvent::Interrupt,
                line = typed(&mut self.stdin) => match line.as_deref().map(command::parse) {
                    Some(Ok(None)) => continue,
                    Some(Ok(Some(command))) => FleetEvent::Typed(command),
                    Some(Err(error)) => {
                        self.print_status(&error.to_string()).await?;
                        continue;
                    }
                    None => {
                        // Stop polling stdin, which would otherwise report EOF on every iteration.
                        self.stdin = None;
                        FleetEvent::StdinClosed
                    }
                },
            };
            actions.extend(running.fleet.on_event(event));
        }
    }

    /// Executes an action and returns any follow-up actions.
    async fn act(&mut self, action: FleetAction, running: &mut Processes) -> Result<Vec<FleetAction>, CliError> {
        match action {
            FleetAction::Print(text) => self.print_status(&text).await?,
            FleetAction::Start(node) => {
                if let Err(exit_reason) = self.start(node, running).await? {
                    return Ok(running.fleet.on_event(FleetEvent::Exited { node, exit_reason }));
                }
            }
            FleetAction::Signal(node, stop) => {
                if let Some(Some(child)) = running.children.get(node) {
                    child.signal(stop);
                }
            }
            FleetAction::Deadline(node, run) => {
                let limit = self.args.stop_timeout;
                running.waits.spawn(async move {
                    time::sleep(limit).await;
                    FleetEvent::DeadlinePassed { node, run }
                });
            }
            FleetAction::Probe(node, run) => {
                // If no ports could be reserved for the node, it was never spawned and there is nothing to probe.
                if let Some(health) = self.ports.get(node).map(|ports| ports.health()) {
                    let security = self.secret_path().map_or(ConnectionSecurity::Plain, ConnectionSecurity::Secret);
                    let nodes = self.ports.iter().map(|ports| AdminTarget::local(ports.admin().port(), &security));
                    let nodes = nodes.collect::<Result<_, _>>()?;
                    let ready = Probe { node, health, nodes, same_build: running.fleet.same_build(node) }.ready();
                    running.waits.spawn(async move { FleetEvent::Probed { node, run, ready: ready.await } });
                }
            }
            // Handled by the main loop.
            FleetAction::End(_) => {}
        }
        Ok(Vec::new())
    }

    /// Spawns a node. The inner error is a failure of this node only, whereas the outer error is fatal.
    async fn start(&mut self, node: usize, running: &mut Processes) -> Result<Result<(), String>, CliError> {
        while self.ports.len() <= node {
            match self.next_ports(running.front).await {
                Ok(()) => {}
                Err(CliError::Dev(error)) => return Ok(Err(error.to_string())),
                Err(error) => return Err(error),
            }
        }
        // Reap the finished tasks of previous runs so that the set doesn't grow without bound.
        while running.tasks.try_join_next().is_some() {}
        running.children.resize_with(self.ports.len(), || None);
        let program = match self.program_of(node, &running.builds[&running.fleet.desired()]) {
            Ok(program) => program,
            Err(error) => return Ok(Err(error.to_string())),
        };
        match Child::start(&program, node, running.child_events_tx.clone(), &mut running.tasks) {
            Ok(child) => running.children[node] = Some(child),
            Err(error) => return Ok(Err(format!("failed to spawn `{}`: {error}", program.path.display()))),
        }
        Ok(Ok(()))
    }

    /// Assembles the node's command line.
    fn program_of(&self, node: usize, build: &Build) -> Result<child::SpawnConfig, CliError> {
        // The user's settings go last so that they take precedence.
        let settings: Vec<_> = self.overrides.setting().into_iter().chain(self.args.settings.clone()).collect();
        let flags = NodeFlags { node, ports: self.ports[node], dir: &self.dir.path, settings: &settings };
        Ok(child::SpawnConfig {
            path: build.path(),
            flags: flags.arguments(),
            arguments: self.arguments.to_vec(),
            database_url: self.database.as_ref().map(|server| server.url.clone()),
            secret: self.secret.as_ref().map(|secret| secret.value.clone()),
            colors: colors(),
            lock: self.dir.lock()?,
        })
    }

    async fn print_status(&mut self, text: &str) -> Result<(), CliError> {
        self.print(None, text).await
    }

    async fn print(&mut self, node: Option<usize>, line: &str) -> Result<(), CliError> {
        let prefix = LinePrefix { nodes: self.ports.len().max(usize::from(self.args.nodes)), colors: colors() };
        self.out.print(&format!("{}{line}", prefix.of(node))).await
    }
}

/// The node processes and the tasks that support them.
struct Processes {
    fleet: Fleet,
    children: Vec<Option<Child>>,
    /// Tasks that own the child processes or run the load balancer. Dropping them kills the processes.
    tasks: JoinSet<()>,
    /// Pending stop deadlines and readiness probes.
    waits: JoinSet<FleetEvent>,
    child_events_tx: mpsc::Sender<ChildEvent>,
    child_events: mpsc::Receiver<ChildEvent>,
    /// Builds that may still be needed to start a node, keyed by build number.
    builds: BTreeMap<u64, Build>,
    last_build: u64,
    /// The load balancer's port block.
    front: PortBlock,
    /// Backend addresses for the ingress port.
    clients: watch::Sender<Vec<SocketAddr>>,
    /// Backend addresses for the admin port.
    operators: watch::Sender<Vec<SocketAddr>>,
}

impl Processes {
    /// Capacity of the channel that carries node output to the terminal. When it is full, backpressure reaches the
    /// nodes through their pipes.
    const QUEUE: usize = 256;

    /// Starts the load balancer. No nodes are spawned until the first build is added.
    async fn new(args: &DevArgs, front: PortBlock) -> Result<Self, DevError> {
        let (child_events_tx, child_events) = mpsc::channel(Self::QUEUE);
        let clients = watch::Sender::default();
        let operators = watch::Sender::default();
        let mut tasks = JoinSet::new();
        for (address, backends) in [(front.ingress(), &clients), (front.admin(), &operators)] {
            let listener = TcpListener::bind(address).await.map_err(|error| DevError::Listen { address, error })?;
            tasks.spawn(balancer::serve(listener, backends.subscribe()));
        }
        Ok(Self {
            fleet: Fleet::new(args.nodes.into(), args.watch),
            children: Vec::new(),
            tasks,
            waits: JoinSet::new(),
            child_events_tx,
            child_events,
            builds: BTreeMap::new(),
            last_build: 0,
            front,
            clients,
            operators,
        })
    }

    /// Stores a new build, drops those that are no longer needed, and returns the event to pass to the fleet.
    fn add(&mut self, build: Build) -> FleetEvent {
        self.builds.retain(|number, _| self.fleet.needs(*number));
        self.last_build += 1;
        self.builds.insert(self.last_build, build);
        FleetEvent::Built(self.last_build)
    }

    /// Updates the load balancer's backends from the current node states.
    fn balance(&self, ports: &[PortBlock]) {
        let of = |nodes: Vec<usize>| nodes.into_iter().filter_map(|node| ports.get(node).copied());
        self.clients.send_replace(of(self.fleet.ready()).map(PortBlock::ingress).collect());
        self.operators.send_replace(of(self.fleet.reachable()).map(PortBlock::admin).collect());
    }
}

/// Line reader for stdin, or `None` after EOF.
type ConsoleInput = Option<tokio::io::Lines<BufReader<tokio::io::Stdin>>>;

/// Reads a line from stdin, returning `None` at EOF. Never completes if `stdin` is already `None`.
async fn typed(stdin: &mut ConsoleInput) -> Option<String> {
    match stdin {
        Some(lines) => lines.next_line().await.ok().flatten(),
        None => pending().await,
    }
}

/// Listens for the termination signals SIGINT, SIGTERM and SIGHUP.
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

    /// Waits for the next signal.
    ///
    /// Signals that arrive within 300 ms of the previous one are ignored. A parent process may forward a Ctrl-C that we
    /// also received directly, and treating that as a second Ctrl-C would kill the nodes.
    async fn any(&mut self) {
        const DEBOUNCE: Duration = Duration::from_millis(300);
        loop {
            tokio::select! {
                _ = self.interrupt.recv() => {}
                _ = self.terminate.recv() => {}
                _ = self.hangup.recv() => {}
            }
            if self.last.is_none_or(|last| last.elapsed() > DEBOUNCE) {
                self.last = Some(Instant::now());
                return;
            }
        }
    }
}
