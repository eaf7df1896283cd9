//! Tests that a job knows its attempt number, and that the backlog explains a missing method.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use outpost::{CallMetadata, prelude::*, retry_after};
use outpost_proto::admin::v1::TreeRequest;
use outpost_testkit::until;
use outpost_tests::cluster::nodes;

const HOUR: Duration = Duration::from_secs(3600);

type Numbers = Arc<Mutex<Vec<Option<u32>>>>;

struct Printer {
    jobs: JobQueue<PrinterHandle>,
    numbers: Numbers,
}

#[outpost::service]
impl Printer {
    pub async fn submit(&self, metadata: &CallMetadata) -> outpost::Result<()> {
        assert_eq!(metadata.attempt(), None);
        self.jobs.enqueue(PrinterCall::print().after(HOUR)).await?;
        Ok(())
    }

    pub async fn print(&self, metadata: &CallMetadata) -> Result<(), Status> {
        let mut numbers = self.numbers.lock().unwrap();
        numbers.push(metadata.attempt());
        match numbers.len() {
            1 | 3 => Err(Status::unavailable("out of paper")),
            2 => Err(retry_after(Status::unavailable("busy"), HOUR)),
            _ => Ok(()),
        }
    }
}

fn app(numbers: &Numbers) -> impl Fn() -> App + Send + Sync + use<> {
    let numbers = Arc::clone(numbers);
    move || {
        let numbers = Arc::clone(&numbers);
        let printer = move |jobs| Printer { jobs, numbers: Arc::clone(&numbers) };
        App::new("office", "1.1.0").add(Module::service("printer", printer))
    }
}

/// The release before `print` was added.
mod previous {
    use outpost::prelude::*;

    struct Printer {
        _jobs: JobQueue<PrinterHandle>,
    }

    #[outpost::service]
    impl Printer {
        pub async fn submit(&self) {}
    }

    pub(super) fn app() -> App {
        App::new("office", "1.0.0").add(Module::service("printer", |_jobs| Printer { _jobs }))
    }
}

#[tokio::test]
async fn a_job_knows_the_number_of_its_attempt() {
    let numbers = Numbers::default();
    let cluster = nodes(1).start(app(&numbers)).await;
    cluster.handle::<PrinterHandle>("n1").submit().await.unwrap();
    for _ in 0..4 {
        cluster.advance(HOUR).await;
    }
    assert_eq!(*numbers.lock().unwrap(), [Some(1), Some(2), Some(2), Some(3)]);
}

#[tokio::test]
async fn the_backlog_explains_jobs_that_a_rollback_has_left_without_a_method() {
    let mut cluster = nodes(2).start(previous::app).await;
    cluster.upgrade(app(&Numbers::default())).await;
    cluster.handle::<PrinterHandle>("n1").submit().await.unwrap();
    cluster.upgrade(previous::app).await;
    cluster.advance(HOUR).await;

    until("the cause in the backlog", async || {
        let tree = cluster.any_admin().tree(TreeRequest::default()).await.unwrap().into_inner();
        let modules = tree.nodes.into_iter().flat_map(|node| node.modules);
        let errors: Vec<_> = modules.flat_map(|module| module.backlogs).map(|backlog| backlog.error).collect();
        let is_explained = errors.iter().any(|error| error.contains("does not implement method `/Printer/print`"));
        if is_explained { Ok(()) } else { Err(format!("{errors:?}")) }
    })
    .await;
}
