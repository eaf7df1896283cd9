//! An application that records the calls on all of a test's nodes in a shared log.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use outpost::{App, BoxError, Module};
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

use crate::{
    Answers, ScriptedService, relay,
    v1::{
        Answer, Ask,
        kinds_server::{Kinds, KindsServer},
    },
};

/// A log of the calls on all nodes.
#[derive(Debug, Default)]
pub struct Book {
    admitted: Mutex<Vec<AdmittedCall>>,
    executed: Mutex<HashMap<String, usize>>,
}

/// An admitted call.
#[derive(Debug, Clone)]
pub struct AdmittedCall {
    /// The node whose instance admitted the call.
    pub node: String,
    /// The time of the admission.
    pub at: Instant,
}

/// Metadata key containing the name of the responding node.
pub const SERVED_BY: &str = "served-by";
/// Maximum tolerated delay between the gate admitting a call and the call being recorded.
const LATE: Duration = Duration::from_millis(250);

impl Book {
    fn admit(&self, node: &str) {
        let mut admitted = self.admitted.lock().unwrap_or_else(PoisonError::into_inner);
        admitted.push(AdmittedCall { node: node.to_owned(), at: Instant::now() });
    }

    fn execute(&self, call: &str) {
        let mut executed = self.executed.lock().unwrap_or_else(PoisonError::into_inner);
        *executed.entry(call.to_owned()).or_default() += 1;
    }

    /// Returns the number of times that the call with this text was executed.
    pub fn executed(&self, call: &str) -> usize {
        self.executed.lock().unwrap_or_else(PoisonError::into_inner).get(call).copied().unwrap_or(0)
    }

    /// Returns the calls that ran more than once.
    pub fn executed_twice(&self) -> Vec<String> {
        let executed = self.executed.lock().unwrap_or_else(PoisonError::into_inner);
        executed.iter().filter(|(_, count)| **count > 1).map(|(call, _)| call.clone()).collect()
    }

    /// Counts the calls that a node admitted.
    pub fn admitted_by(&self, node: &str) -> usize {
        let admitted = self.admitted.lock().unwrap_or_else(PoisonError::into_inner);
        admitted.iter().filter(|admitted| admitted.node == node).count()
    }

    /// Checks INV-1: only one node admits calls at a time, in the order of `owners`.
    ///
    /// # Errors
    /// Returns an error describing the first call admitted by a node other than the owner.
    pub fn one_owner_at_a_time(&self, owners: &[String]) -> Result<(), String> {
        let admitted = self.admitted.lock().unwrap_or_else(PoisonError::into_inner);
        let mut owner = 0;
        let mut since = None;
        for AdmittedCall { node, at } in admitted.iter() {
            let late = since.is_some_and(|since| *at < since + LATE);
            if *node == owners[owner] {
                continue;
            }
            if owners.get(owner + 1) == Some(node) {
                owner += 1;
                since = Some(*at);
            } else if !(late && owner > 0 && *node == owners[owner - 1]) {
                return Err(format!("{node} admitted a call while {} was the owner (index {owner})", owners[owner]));
            }
        }
        Ok(())
    }
}

/// A [`Kinds`] implementation that records its calls.
struct Witness {
    node: String,
    book: Arc<Book>,
    obedient: ScriptedService,
}

impl Witness {
    fn sign<T>(&self, mut response: Response<T>) -> Response<T> {
        response.metadata_mut().insert(SERVED_BY, self.node.parse().expect("node names are ASCII"));
        response
    }
}

#[tonic::async_trait]
impl Kinds for Witness {
    async fn unary(&self, request: Request<Ask>) -> Result<Response<Answer>, Status> {
        self.book.execute(&request.get_ref().text);
        Ok(self.sign(self.obedient.unary(request).await?))
    }

    type ServerStreamStream = Answers;

    async fn server_stream(&self, request: Request<Ask>) -> Result<Response<Answers>, Status> {
        Ok(self.sign(self.obedient.server_stream(request).await?))
    }

    async fn client_stream(&self, request: Request<Streaming<Ask>>) -> Result<Response<Answer>, Status> {
        Ok(self.sign(self.obedient.client_stream(request).await?))
    }

    type BidiStream = Answers;

    async fn bidi(&self, request: Request<Streaming<Ask>>) -> Result<Response<Answers>, Status> {
        Ok(self.sign(self.obedient.bidi(request).await?))
    }
}

/// Returns the `kinds` module for one node.
#[must_use]
pub fn kinds(node: &str, book: &Arc<Book>, obedient: &ScriptedService) -> Module {
    kinds_without_class(node, book, obedient).stateless()
}

/// Returns the `kinds` module without a declared state class.
#[must_use]
pub fn kinds_without_class(node: &str, book: &Arc<Book>, obedient: &ScriptedService) -> Module {
    let node = node.to_owned();
    let book = Arc::clone(book);
    let obedient = obedient.clone();
    Module::new("kinds", move || {
        let witness = Witness { node: node.clone(), book: Arc::clone(&book), obedient: obedient.clone() };
        let node = node.clone();
        let book = Arc::clone(&book);
        // The interceptor runs when the gate admits a call, before the whole request has arrived.
        let admit = move |request| {
            book.admit(&node);
            Ok::<Request<()>, Status>(request)
        };
        async move { Ok::<_, BoxError>(KindsServer::with_interceptor(witness, admit)) }
    })
    .public()
}

/// Returns an application with `kinds`, whose calls are recorded, and `relay`.
#[must_use]
pub fn app(node: &str, book: &Arc<Book>) -> App {
    App::new("kinds", "1.0.0")
        .add(kinds(node, book, &ScriptedService::default()))
        .add(Module::new("relay", relay).public().stateless())
}
