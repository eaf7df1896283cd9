//! Acts as the operator: watches the cluster, moves modules, and stops and kills nodes.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use outpost_proto::admin::v1::{Cluster, MoveRequest, WatchRequest, admin_client::AdminClient};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use crate::{
    DemoError,
    buyers::Record,
    nodes::{Nodes, connect},
    tally::Counts,
};

/// The time limit for the cluster to complete a step.
const LIMIT: Duration = Duration::from_secs(60);

/// A change to the cluster while buyers order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Step {
    /// Moves a module to another node.
    Move,
    /// Stops a node in order, and starts it again.
    Stop,
    /// Kills a node, and starts it again.
    Kill,
}

impl Step {
    /// Returns the text on the screen until the step is done.
    pub(crate) fn begins(self) -> &'static str {
        match self {
            Self::Move => "a module moves ...",
            Self::Stop => "a node gives away its modules and stops ...",
            Self::Kill => "a node was killed; calls to its modules wait ...",
        }
    }
}

/// The result of a step, and its cost to the buyers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Report {
    pub(crate) step: Step,
    text: String,
    pub(crate) cost: Counts,
    /// The acknowledged orders that were looked up after a kill, and how many of them the shop lacks.
    looked_up: usize,
    pub(crate) gone: usize,
}

impl Report {
    /// Returns the result and its cost, in lines of less than 80 characters.
    pub(crate) fn lines(&self) -> Vec<String> {
        let Counts { waited, not_executed, unknown, lost_carts, .. } = self.cost;
        let cost = match self.step {
            Step::Kill => vec![
                format!("{waited} calls waited, {not_executed} failed without having run, {unknown} may have run"),
                format!("{lost_carts} carts were lost: the shop keeps carts only in memory"),
                format!("{} of {} acknowledged orders are gone: orders are durable", self.gone, self.looked_up),
            ],
            Step::Move | Step::Stop => {
                let carts = if lost_carts > 0 { format!(", {lost_carts} carts were lost") } else { String::new() };
                vec![format!("{} of {} calls failed{carts}", self.cost.failed(), self.cost.calls())]
            }
        };
        [vec![self.text.clone()], cost].concat()
    }
}

/// The nodes, and the state of the running demo.
#[derive(Debug)]
pub(crate) struct Operator {
    pub(crate) nodes: Nodes,
    view: watch::Receiver<Cluster>,
    /// The node that was stopped or killed, until it is started again. The cluster notices its end later.
    down: watch::Sender<Option<String>>,
    record: Arc<Record>,
    /// The number of steps so far, which selects the next module or node.
    taken: usize,
    _watching: JoinSet<()>,
}

impl Operator {
    /// Starts three nodes, and does not wait until they serve.
    pub(crate) fn new(record: Arc<Record>) -> Result<Self, DemoError> {
        let nodes = Nodes::start()?;
        let (seen, view) = watch::channel(Cluster::default());
        let mut watching = JoinSet::new();
        watching.spawn(follow(nodes.all().iter().map(|node| node.operators()).collect(), seen));
        Ok(Self { nodes, view, down: watch::Sender::new(None), record, taken: 0, _watching: watching })
    }

    pub(crate) fn view(&self) -> watch::Receiver<Cluster> {
        self.view.clone()
    }

    pub(crate) fn down(&self) -> watch::Receiver<Option<String>> {
        self.down.subscribe()
    }

    pub(crate) async fn take(&mut self, step: Step) -> Result<Report, DemoError> {
        let before = self.record.tally().counts();
        self.taken += 1;
        let text = match step {
            Step::Move => self.move_module().await?,
            Step::Stop => self.stop_node().await?,
            Step::Kill => self.kill_node().await?,
        };
        // The step's cost includes the calls that are still under way.
        self.record.calls_under_way().await;
        let cost = self.record.tally().counts().since(before);
        let node = connect(self.nodes.all()[0].clients());
        let (looked_up, gone) = if step == Step::Kill { self.record.look_up_orders(node).await } else { (0, 0) };
        Ok(Report { step, text, cost, looked_up, gone })
    }

    async fn move_module(&mut self) -> Result<String, DemoError> {
        let (module, from, to) = next_move(&self.view.borrow(), self.taken).ok_or(DemoError::NothingToMove)?;
        let began = Instant::now();
        let request =
            MoveRequest { module: module.clone(), node: to.clone(), author: "demo".to_owned(), ..Default::default() };
        let at = self.nodes.all()[0].operators();
        AdminClient::new(connect(at))
            .r#move(request)
            .await
            .map_err(|status| DemoError::Refused(status.message().to_owned()))?;
        self.until("the move", |view| owner(view, &module) == Some(&to)).await?;
        Ok(format!("{module} moved from {from} to {to} in {}", brief(began.elapsed())))
    }

    async fn stop_node(&mut self) -> Result<String, DemoError> {
        let index = self.taken % self.nodes.all().len();
        let name = self.nodes.all()[index].name.clone();
        let began = Instant::now();
        self.nodes.stop(index).await;
        let took = brief(began.elapsed());
        self.down.send_replace(Some(name.clone()));
        self.nodes.start_one(index)?;
        self.all_ready().await?;
        Ok(format!("{name} gave away its modules, stopped in {took}, and is back"))
    }

    /// Kills the node that has the orders, so that there is something to see.
    async fn kill_node(&mut self) -> Result<String, DemoError> {
        let name = owner(&self.view.borrow(), "orders").cloned().ok_or(DemoError::NothingToMove)?;
        let index = self.nodes.index(&name).ok_or(DemoError::NothingToMove)?;
        let began = Instant::now();
        self.nodes.kill(index).await;
        self.down.send_replace(Some(name.clone()));
        self.until("the modules to be back", |view| serves_without(view, &name)).await?;
        let took = brief(began.elapsed());
        self.nodes.start_one(index)?;
        self.all_ready().await?;
        Ok(format!("{name} was killed, and every module was back after {took}"))
    }

    /// Waits until all nodes are there, and every module is served.
    pub(crate) async fn all_ready(&mut self) -> Result<(), DemoError> {
        let count = self.nodes.all().len();
        self.until("three nodes that serve every module", |view| {
            let ready = view.nodes.iter().filter(|node| node.state == "ready").count();
            ready == count && !view.modules.is_empty() && view.modules.iter().all(|module| module.state == "serving")
        })
        .await?;
        self.down.send_replace(None);
        Ok(())
    }

    async fn until(&mut self, what: &'static str, fact: impl Fn(&Cluster) -> bool) -> Result<(), DemoError> {
        let mut view = self.view.clone();
        let wait = async {
            loop {
                tokio::select! {
                    seen = view.wait_for(|view| fact(view)) => return seen.map(drop).map_err(|_| DemoError::Slow { what }),
                    () = sleep(Duration::from_millis(200)) => {
                        if let Some(node) = self.nodes.crashed() {
                            return Err(DemoError::Crashed { node });
                        }
                    }
                }
            }
        };
        timeout(LIMIT, wait).await.unwrap_or(Err(DemoError::Slow { what }))
    }
}

/// Keeps the view up to date. Any node that answers can provide it.
async fn follow(nodes: Vec<SocketAddr>, seen: watch::Sender<Cluster>) {
    for node in nodes.iter().cycle() {
        if let Ok(views) = AdminClient::new(connect(*node)).watch(WatchRequest {}).await {
            let mut views = views.into_inner();
            while let Ok(Some(view)) = views.message().await {
                seen.send_replace(view);
            }
        }
        sleep(Duration::from_millis(50)).await;
    }
}

/// Returns the node that serves an exclusive module.
pub(crate) fn owner<'a>(view: &'a Cluster, module: &str) -> Option<&'a String> {
    let module = view.modules.iter().find(|it| it.name == module && it.kind == "exclusive" && it.state == "serving")?;
    module.hosts.first().map(|host| &host.node)
}

/// Returns the next module in turn, its node, and the node after that one.
fn next_move(view: &Cluster, turn: usize) -> Option<(String, String, String)> {
    let owned: Vec<_> = view.modules.iter().filter_map(|it| Some((&it.name, owner(view, &it.name)?))).collect();
    let (module, from) = owned.get(turn % owned.len().max(1))?;
    let ready: Vec<&String> = view.nodes.iter().filter(|node| node.state == "ready").map(|node| &node.name).collect();
    let to = ready.iter().find(|node| **node > *from).or(ready.first()).filter(|node| **node != *from)?;
    Some(((*module).clone(), (*from).clone(), (*to).clone()))
}

/// Returns whether every module is served, and none by this node.
fn serves_without(view: &Cluster, node: &str) -> bool {
    let elsewhere = |module: &outpost_proto::admin::v1::ClusterModule| {
        module.hosts.iter().any(|host| host.state == "serving") && module.hosts.iter().all(|host| host.node != node)
    };
    !view.modules.is_empty() && view.modules.iter().all(elsewhere)
}

/// Formats a duration with about three digits.
pub(crate) fn brief(duration: Duration) -> String {
    match duration.as_secs_f64() {
        seconds if seconds >= 1.0 => format!("{seconds:.1} s"),
        seconds => format!("{:.0} ms", seconds * 1000.0),
    }
}
