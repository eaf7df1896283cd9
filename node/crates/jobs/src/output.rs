//! The [`JobOutput`] factory parameter, through which jobs stream their output to any node.

mod follower;
pub(crate) mod shared_read;
pub(crate) mod writer;

use std::{marker::PhantomData, sync::Arc};

use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use http::HeaderMap;
use outpost_call::context::{chain, reads::ReadLog};
use outpost_module::{FactoryInputs, Parameter, Requirements, service::metadata::delivery_id};
use outpost_proto::delivery::JobState;
use outpost_store::jobs::output::OutputId;
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use tonic::{Status, metadata::MetadataMap};

use crate::{description::JobId, runner::JobRunner};
use follower::{OutputFollower, past_the_end};
use writer::{AttemptOutput, read_all};

/// The output of jobs that stream their results, as a sequence of chunks of type `T`.
///
/// A job's method [opens](JobOutput::open) its output and appends chunks to it, such as tokens or progress reports. Any
/// module can [follow](JobOutput::follow) them from any position, on any node. Chunks are stored as JSON, and are kept for
/// as long as their job is.
///
/// Add a `JobOutput<T>` parameter to a factory to obtain one. This type is cheap to clone.
///
/// # Examples
///
/// ```
/// use outpost::{CallMetadata, JobOutput};
///
/// struct Countdown {
///     output: JobOutput<u32>,
/// }
///
/// #[outpost::service]
/// impl Countdown {
///     pub async fn run(&self, metadata: &CallMetadata, from: u32) -> outpost::Result<()> {
///         let mut output = self.output.open(metadata).await?;
///         // A retry continues where the previous attempt has left off.
///         let next = output.earlier().last().copied().unwrap_or(from);
///         for number in (0..next).rev() {
///             output.append(&number).await?;
///         }
///         Ok(())
///     }
/// }
/// ```
pub struct JobOutput<T> {
    target: OutputTarget,
    _chunks: PhantomData<fn(T) -> T>,
}

#[derive(Debug, Clone)]
enum OutputTarget {
    Node(Arc<JobRunner>),
    /// The chunks of the only job, as JSON.
    Detached(Arc<Mutex<Vec<String>>>),
}

/// Appends to the output of the job that a method is running. Returned by [`JobOutput::open`].
///
/// # Examples
///
/// ```
/// async fn count(output: &mut outpost::OutputWriter<usize>) -> Result<(), tonic::Status> {
///     for number in output.earlier().len()..10 {
///         output.append(&number).await?;
///     }
///     Ok(())
/// }
/// ```
pub struct OutputWriter<T> {
    job: JobId,
    earlier: Vec<T>,
    sink: OutputSink,
}

enum OutputSink {
    Attempt {
        runner: Arc<JobRunner>,
        output: Arc<AttemptOutput>,
        writer: u32,
        /// Whether another node has claimed the job, so that nothing would store the buffer when the method returns.
        is_remote: bool,
    },
    Detached(Arc<Mutex<Vec<String>>>),
}

fn decode<T: DeserializeOwned>(position: u64, json: &[u8]) -> Result<T, Status> {
    serde_json::from_slice(json).map_err(|error| {
        let name = std::any::type_name::<T>();
        Status::internal(format!("failed to decode chunk {position} of a job's output as `{name}`: {error}"))
    })
}

fn decode_all<T: DeserializeOwned>(chunks: impl Iterator<Item: AsRef<[u8]>>) -> Result<Vec<T>, Status> {
    (1..).zip(chunks).map(|(position, json)| decode(position, json.as_ref())).collect()
}

impl<T: Serialize + DeserializeOwned + Send + 'static> JobOutput<T> {
    /// Creates an output that is not connected to a node, for use in unit tests.
    ///
    /// All jobs share one sequence of chunks, and following it yields those that have been appended so far.
    #[must_use]
    pub fn detached() -> Self {
        Self { target: OutputTarget::Detached(Arc::default()), _chunks: PhantomData }
    }

    /// Opens the output of the job that the calling method is running, and reads what earlier attempts have appended.
    ///
    /// `metadata` is the method's [`CallMetadata`](outpost_module::service::metadata::CallMetadata) or, for a protobuf method, the
    /// metadata of its request.
    ///
    /// # Errors
    ///
    /// - `FAILED_PRECONDITION` if the method was called directly rather than as a job.
    /// - `CANCELLED` if the attempt has been cancelled or replaced.
    /// - `UNAVAILABLE` if the store is unreachable, or `INTERNAL` if an earlier chunk is not a `T`.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn open(&self, metadata: &impl AsRef<HeaderMap>) -> Result<OutputWriter<T>, Status> {
        let runner = match &self.target {
            OutputTarget::Node(runner) => runner,
            OutputTarget::Detached(chunks) => {
                let earlier = decode_all(chunks.lock().iter())?;
                let sink = OutputSink::Detached(Arc::clone(chunks));
                return Ok(OutputWriter { job: JobId::from("detached".to_owned()), earlier, sink });
            }
        };
        let delivery = delivery_id(&MetadataMap::from_headers(metadata.as_ref().clone())).unwrap_or_default();
        if delivery.job.is_empty() {
            return Err(Status::failed_precondition(
                "cannot open a job's output, because this call is not a job; enqueue it with a `JobQueue`",
            ));
        }
        let local = runner.claims.lock().attempts.get(&(delivery.job.clone(), delivery.claim)).cloned();
        let is_remote = local.is_none();
        let output = match local {
            Some(output) => output,
            None => remote_output(runner, &delivery.job, delivery.claim).await?,
        };
        let (chunks, writer) = output.open(&runner.store, &runner.output_notices).await?;
        let earlier = decode_all(chunks.iter().map(|chunk| &chunk.json))?;
        let sink = OutputSink::Attempt { runner: Arc::clone(runner), output, writer, is_remote };
        Ok(OutputWriter { job: delivery.job.into(), earlier, sink })
    }

    /// Returns a stream of a job's chunks and their positions, starting after the position `after`.
    ///
    /// Positions start at 1. The stream yields each chunk once and in order, regardless of retries, moves and crashes
    /// (INV-34), and only after the chunk has been committed. It ends after the last chunk once the job has succeeded.
    ///
    /// Anybody who knows a job's ID can follow it, so check first that the user may see the job.
    ///
    /// # Errors
    ///
    /// The stream waits while the store is unreachable. It ends with one of the following errors, after the last chunk:
    ///
    /// - `CANCELLED` if the job was cancelled, or `ABORTED` if it has failed or become a dead letter.
    /// - `NOT_FOUND` if the job doesn't exist or is deleted.
    /// - `OUT_OF_RANGE` if the output has no chunk at the position `after`, unless that is 0.
    /// - `DATA_LOSS` if the last chunk that was yielded is gone after a failover or restore of the store.
    /// - `INTERNAL` if a chunk is not a `T`.
    ///
    /// # Examples
    ///
    /// ```
    /// # use futures_util::TryStreamExt as _;
    /// async fn print(answers: &outpost::JobOutput<String>, job: &str) -> Result<(), tonic::Status> {
    ///     let mut tokens = answers.follow(job, None);
    ///     while let Some((_position, token)) = tokens.try_next().await? {
    ///         print!("{token}");
    ///     }
    ///     Ok(())
    /// }
    /// ```
    #[must_use]
    pub fn follow(&self, job: &str, after: Option<u64>) -> BoxStream<'static, Result<(u64, T), Status>> {
        let after = after.unwrap_or_default();
        let runner = match &self.target {
            OutputTarget::Node(runner) => Arc::clone(runner),
            OutputTarget::Detached(chunks) if after > chunks.lock().len() as u64 => {
                return stream::iter([Err(past_the_end(job, after))]).boxed();
            }
            OutputTarget::Detached(chunks) => {
                let chunks = (1..).zip(chunks.lock().clone()).filter(move |(position, _)| *position > after);
                return stream::iter(chunks).map(|(at, json)| Ok((at, decode(at, json.as_bytes())?))).boxed();
            }
        };
        let chunks = stream::try_unfold(OutputFollower::new(runner, job, after), |mut follower| async move {
            let Some((position, json)) = follower.next().await? else { return Ok(None) };
            Ok(Some(((position, decode(position, &json)?), follower)))
        });
        chunks.boxed()
    }

    /// Returns the chunks that a job has stored so far. A live page that calls this is updated as they are appended.
    ///
    /// A job that doesn't exist has no chunks. Anybody who knows a job's ID can read it, so check first that the user may
    /// see the job.
    ///
    /// # Errors
    ///
    /// Returns `UNAVAILABLE` if the store is unreachable, or `INTERNAL` if a chunk is not a `T`.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn read(&self, job: &str) -> Result<Vec<T>, Status> {
        let runner = match &self.target {
            OutputTarget::Node(runner) => runner,
            OutputTarget::Detached(chunks) => return decode_all(chunks.lock().iter()),
        };
        if let Some(reads) = ReadLog::current() {
            runner.output_notices.record_read(job, &reads);
        }
        let unavailable = |_| Status::unavailable("failed to read the job's output from the store");
        let Some(row) = runner.store.job(job).await.map_err(unavailable)? else { return Ok(Vec::new()) };
        let output = OutputId::new(row.job.created_at, row.job.nonce);
        let chunks = read_all(&runner.store, output).await.map_err(unavailable)?;
        decode_all(chunks.iter().map(|chunk| &chunk.json))
    }
}

/// Returns the output for an attempt that another node has routed to this one.
async fn remote_output(runner: &JobRunner, job: &str, claim: i64) -> Result<Arc<AttemptOutput>, Status> {
    match runner.store.job(job).await {
        Ok(Some(row)) if row.claim == claim && row.state == JobState::Running => Ok(Arc::new(AttemptOutput::new(&row))),
        Ok(_) => Err(Status::cancelled("cannot open the job's output, because this attempt was cancelled or replaced")),
        Err(_) => Err(Status::unavailable("failed to read the job from the store")),
    }
}

impl<T: Serialize> OutputWriter<T> {
    /// Returns the ID of the job.
    #[must_use]
    pub fn job_id(&self) -> &JobId {
        &self.job
    }

    /// Returns the chunks that earlier attempts have stored, which followers may have received already.
    #[must_use]
    pub fn earlier(&self) -> &[T] {
        &self.earlier
    }

    /// Appends a chunk.
    ///
    /// This normally returns at once. Chunks are stored in batches, and all of them are stored before the attempt's result
    /// is. If the node crashes, the last few are lost before any follower has seen them.
    ///
    /// # Errors
    ///
    /// - `CANCELLED` if the attempt has been cancelled or replaced.
    /// - `RESOURCE_EXHAUSTED` if the chunk exceeds 256 KiB, or the whole output would exceed 64 MiB.
    /// - `INTERNAL` if JSON cannot represent the chunk.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the chunk may or may not have been appended.
    pub fn append(&mut self, chunk: &T) -> impl Future<Output = Result<(), Status>> + Send + use<'_, T> {
        let json = serde_json::to_string(chunk);
        let sink = &self.sink;
        async move {
            sink.append(json.map_err(|error| Status::internal(format!("failed to encode a chunk: {error}")))?).await
        }
    }
}

impl OutputSink {
    async fn append(&self, json: String) -> Result<(), Status> {
        match self {
            Self::Attempt { runner, output, writer, is_remote } => {
                chain::wait_until_durable().await?;
                let is_full = output.append(*writer, json)?;
                if is_full || *is_remote {
                    output.flush(&runner.store, &runner.output_notices).await?;
                }
                // A method that produces chunks in a tight loop must still let its attempt be cancelled.
                tokio::task::consume_budget().await;
            }
            Self::Detached(chunks) => chunks.lock().push(json),
        }
        Ok(())
    }
}

impl<T: 'static> Parameter for JobOutput<T> {
    fn declare(requirements: &mut Requirements) {
        requirements.uses_jobs = true;
    }

    fn take(inputs: &mut FactoryInputs) -> Self {
        Self { target: OutputTarget::Node(JobRunner::of(&inputs.context)), _chunks: PhantomData }
    }
}

impl<T> Clone for JobOutput<T> {
    fn clone(&self) -> Self {
        Self { target: self.target.clone(), _chunks: PhantomData }
    }
}

impl<T> std::fmt::Debug for JobOutput<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JobOutput").finish_non_exhaustive()
    }
}

impl<T> std::fmt::Debug for OutputWriter<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OutputWriter").field("job", &self.job).finish_non_exhaustive()
    }
}
