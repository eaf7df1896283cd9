//! The built-in `outpost-queues` module, which stores enqueued calls and enforces the limits of all queues.
//!
//! It is an ordinary durable module with an outbox, so it has a single owner, and its calls are delivered like those of
//! any entity.
//!
//! Limited calls stay in their sender's outbox. If they were handed to this module, it could deliver an entry that the
//! sender's retried commit then inserts again. For the same reason, `JobQueue` calls this module instead of writing to
//! the store.

use std::sync::Arc;

use futures_util::stream::BoxStream;
use outpost_call::context::error::CallError;
use outpost_core::{BoxError, util::Opaque};
use outpost_module::{Context, ServiceSet, queue_options::QUEUES_MODULE};
use outpost_proto::{
    cluster::v1::{
        AcquireRequest, AcquireResponse, EnqueueRequest, EnqueueResponse,
        queues_server::{Queues, QueuesServer},
    },
    id::Timestamp,
    shard::Key,
};
use outpost_store::batch::{CallDigest, EntityChange, StoredResponse};
use tonic::{Request, Response, Status};

use super::outbox::Outbox;
use crate::delivery::{
    call::{Call, CallOptions, Moment},
    routes::OutboxRoutes,
    throttle::Throttle,
};
use crate::{
    entities::CallStore,
    live::EntityRuntime,
    transaction::storage::{EntityStorage, PreparedChange},
};

struct QueueService {
    /// No entity is ever stored. The table only provides a lock for each ID.
    entities: Opaque<EntityRuntime>,
    routes: Arc<OutboxRoutes>,
    throttle: Arc<Throttle>,
}

#[async_trait::async_trait]
impl Queues for QueueService {
    type AcquireStream = BoxStream<'static, Result<AcquireResponse, Status>>;

    async fn enqueue(&self, request: Request<EnqueueRequest>) -> Result<Response<EnqueueResponse>, Status> {
        let EnqueueRequest { method, request, trace, sender, id, not_before_ms, deadline_ms } = request.into_inner();
        let mut call = Call::from_parts(method, None, request, trace);
        call.options = CallOptions {
            reply_to: None,
            sender_identity: None,
            start: not_before_ms.map(|ms| Moment::At(Timestamp(ms))),
            deadline: deadline_ms.map(|ms| Moment::At(Timestamp(ms))),
            is_unordered: true,
            sender,
        };
        let storage = self.entities.storage.as_ref().ok_or_else(|| Status::internal("the node has no store"))?;
        if let Some(dispatcher) = &storage.dispatcher {
            dispatcher.check_backlog(&call.method)?;
        }
        self.entities.check_store().map_err(CallError::into_sourced_status)?;
        let is_stored = if id.is_empty() {
            let key = Key::new(&format!("{:016x}", rand::random::<u64>()));
            save(storage, key, call, None).await.map(|()| true)
        } else {
            self.save_unique(storage, Key::new(&id[..]), call).await
        };
        Ok(Response::new(EnqueueResponse { is_duplicate: !is_stored.map_err(CallError::into_sourced_status)? }))
    }

    async fn acquire(&self, request: Request<AcquireRequest>) -> Result<Response<Self::AcquireStream>, Status> {
        let AcquireRequest { method, key } = request.into_inner();
        // During a rollout, this version may not have the queue yet, and then applies no limits.
        let queue = self.routes.queues.get(&method).cloned().unwrap_or_default();
        Ok(Response::new(self.throttle.acquire(&queue, Key::new(&key))))
    }
}

impl QueueService {
    /// Stores a call unless its ID is in use. Returns `true` if it was stored.
    async fn save_unique(&self, storage: &EntityStorage, id: Key, call: Call) -> Result<bool, CallError> {
        let cell = self.entities.open_cell(id.clone()).await?;
        let _locked = self.entities.lock(&cell).await?;
        storage.check_not_deleted(&id).await?;
        let mut digest = CallDigest::default();
        blake3::Hasher::new().update(call.method.as_bytes()).finalize_xof().fill(&mut digest);
        // This also resolves earlier saves with an unknown outcome, so it has to come first.
        if storage.recall(&id, digest).await?.is_some() {
            return Ok(false);
        }
        let is_pending = storage.rows.node.database.has_entry(QUEUES_MODULE, &id, &call.method).await;
        if is_pending.map_err(|_| CallError::LoadFailed { module: self.entities.context.module().clone() })? {
            return Ok(false);
        }
        save(storage, id, call, Some(StoredResponse { call: digest, response: None })).await?;
        Ok(true)
    }
}

async fn save(storage: &EntityStorage, key: Key, call: Call, record: Option<StoredResponse>) -> Result<(), CallError> {
    let change = EntityChange { keeps_row: true, response: record, ..EntityChange::new(key, None) };
    storage.save(PreparedChange { change, before: None, after: None }, vec![call]).await.map(drop)
}

/// The factory of the module.
pub async fn new(context: Context, store: CallStore, _: Outbox) -> Result<impl ServiceSet, BoxError> {
    let routes: Arc<OutboxRoutes> = context.shared.get().ok_or("the module has no routing table")?;
    let throttle = Throttle::start(&context);
    Ok(QueuesServer::new(QueueService { entities: store.0, routes, throttle }))
}
