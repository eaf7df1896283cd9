//! Defines what a call means, on every path that it can take.
//!
//! ```text
//! handle ───────────────┐             ┌─▶ the service trait's method             (direct: no encoding, no queue, no task)
//! channel ──▶ table ──▶ slot ─▶ gate ─┴─▶ the tonic server, in process           (gRPC: interceptors, layers, other clients)
//! ingress ──▶ table ────┤  └─▶ link ═══▶ the node that hosts the module          (bytes are forwarded, never decoded)
//! a node  ══▶ table ────┘       └─▶ shared stream ═══▶                           (small unary calls, many in one stream)
//! handle ──▶ slot ─▶ fast path ─▶ shared stream ═══▶ gate ─▶ the trait's method  (the same, without HTTP)
//! ```
//!
//! **Invariant:** whatever path a call takes, it has the same result, status, deadline, cancellation and metadata. All
//! paths share the code for panics, deadlines and the call's context: see [`context`].
//!
//! The method says what happens to a call whose answer was lost ([`retry::delivery`]): [`retry`] decides whether the
//! call is made again, [`retry::dedupe`] keeps answers, so that no call is executed twice, and [`stream::resume`]
//! continues a stream.

mod bulkhead;
mod channel;
mod compression;
pub(crate) mod context;
pub(crate) mod counters;
pub(crate) mod descriptors;
mod direct_answer;
pub(crate) mod dispatch;
pub(crate) mod ending;
pub(crate) mod error;
mod external;
pub(crate) mod fast_path;
pub(crate) mod figures;
pub(crate) mod gate;
mod handle;
pub(crate) mod incoming;
mod interceptor;
pub(crate) mod link;
mod observation;
mod pool;
mod queue;
pub(crate) mod retry;
pub(crate) mod route;
pub(crate) mod shard;
pub(crate) mod slot;
pub(crate) mod startup;
pub(crate) mod stream;
pub(crate) mod table;
mod trace;

use bulkhead::{
    Applicant, Bulkhead, Crossing,
    limiter::{Exceeded, Permit},
    shedding::Shedding,
};
pub(crate) use bulkhead::{executor::Executor, limiter::Limiter};
pub use channel::Channel;
pub(crate) use channel::Declared;
pub(crate) use compression::decompress;
use context::panics::Guarded;
pub(crate) use context::{
    CallContext,
    call_path::{CallPath, Sealing},
    caller::{BaggageId, Held},
    chain::Frame,
    marks::{Hold, Site},
    panics::text as panic_text,
};
pub use context::{caller::Caller, deadline::remaining};
use counters::{Account, Went};
pub(crate) use counters::{BOUNDS_US, Codes, Counts, Durations, Endings, Origin};
pub use direct_answer::{BoxStream, CallFuture};
use dispatch::{
    Answer, Call,
    attempt::Outgoing,
    balance::Choice,
    remote_answer::{Responder, Told},
    response::CallBody,
};
pub(crate) use dispatch::{balance::Hosts, external::External, pooled::Pooled};
pub(crate) use ending::{CutOff, InFlight, Signal};
pub(crate) use error::CallError;
pub(crate) use external::{Contract, Externals, Health, Upstream};
pub(crate) use fast_path::Inside;
use fast_path::PassedOn;
pub use fast_path::{CarriedFuture, Carries, carry, carry_nothing};
pub(crate) use figures::{Exemplar, Locality, Source, Tally};
use figures::{Figures, Series};
pub(crate) use gate::{Cut, Gate, Pass};
use gate::{CutWaits, Refusal};
pub use handle::Handle;
pub(crate) use incoming::IncomingCall;
pub(crate) use interceptor::Interceptors;
pub use interceptor::{CallInfo, Interceptor};
pub(crate) use link::{
    CARRY, CONNECTION_WINDOW, Connections, Link, Links, MAX_FORGOTTEN, MAX_HEADERS, MAX_IN_A_FRAME, PARCELS,
    STREAM_WINDOW, headers::Arrival, send_queue::Outbox,
};
use link::{Carried, Counted, Unanswered, frame::Written, send_queue::Place};
use observation::{Observation, Observed};
pub(crate) use pool::Pool;
pub(crate) use queue::Patience;
use queue::{Queue, Queued};
pub(crate) use retry::dedupe::{Bounds, Dedupe, Reply};
pub use retry::retryable::retryable;
use retry::{Budget, delivery::Deliveries, replay::Replay};
use route::Method;
pub use route::{Route, box_stream};
use shard::{Address, hot_keys::HotKeys};
pub(crate) use shard::{
    Census, Selection, Shard, Unpark, UnparkOrder, Usage,
    key_field::{self, KeyReader, Lookup, Router},
};
pub use slot::Direct;
pub(crate) use slot::{GrpcService, Local, ModuleFacts, Request, Response, Slot, Target, Tonic};
use slot::{Remote, Waiting};
use startup::Edge;
pub(crate) use startup::{Graph, Starting, StartupWaits};
pub use stream::Streaming;
pub(crate) use stream::received_body::ReceivedBody;
use stream::{
    LocalStream,
    request_stream::{Ended, Ongoing},
};
pub(crate) use table::Table;
pub use trace::Trace;
use trace::export::Tracer;
pub(crate) use trace::export::{Export, Exporting, Variables};
