//! Runs a connection, its streams and its inline calls on a single task.
//!
//! Spawning a task often wakes another thread, which can cost more than a short call itself. Methods that are
//! consistently fast are therefore run inline, on the task of their connection.
//!
//! ```text
//! Standby ─▶ ConnectionTask ─▶ new call ─▶ InlineTracker ─┬─ fast: polled once inline, spawned only if pending
//!    ▲                                                    └─ slow or unknown: spawned and timed
//!    └── the monitor hands the connection to a new task if a call blocks this one
//! ```
//!
//! [`CallTask`] schedules calls that have their own HTTP/2 stream, and [`MuxCalls`] schedules calls on a multiplexed
//! stream.
//!
//! **Invariant:** a task never runs module code while it is holding a connection.

mod call_task;
pub mod connection_task;
mod inline_tracker;
mod mux_calls;
mod relocation;
mod standby;
mod stopwatch;
mod stream_end;
mod write_coalescing;

pub use call_task::CallTask;
pub use connection_task::{ConnectionTask, PollLoop, StreamExecutor, StreamPlacement, YieldOnce};
pub use inline_tracker::InlineTracker;
pub use mux_calls::MuxCalls;
pub use relocation::{MovableStream, Relocation};
pub use standby::Standby;
pub use stream_end::reset_stream_on;
pub use write_coalescing::CoalescedWrites;
