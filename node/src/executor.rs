//! Runs a connection, its streams and its quick calls in one task.
//!
//! A task for each call costs more than a quick call itself, since spawning one often wakes another thread. So a method
//! that has proved to be quick runs in the task of its connection.
//!
//! ```text
//! Standby ─▶ ConnectionTask ─▶ a new call ─▶ Quickness ─┬─ quick: polled once in this task, spawned only if it waits
//!    ▲                                                  └─ slow or unknown: spawned, and timed
//!    └── the monitor moves the connection to a new task if a call blocks this one
//! ```
//! [`CallTask`] places a call that has its own HTTP/2 stream, and [`MuxCalls`] the calls of a shared stream.
//!
//! **Invariant:** no method of a module runs in a task that holds a connection.

mod call_task;
pub(crate) mod connection_task;
mod inline_tracker;
mod mux_calls;
mod relocation;
mod standby;
mod stopwatch;
mod stream_end;
mod write_coalescing;

pub(crate) use call_task::CallTask;
pub(crate) use connection_task::{ConnectionTask, PollLoop, StreamExecutor, StreamPlace, YieldOnce};
pub(crate) use inline_tracker::InlineTracker;
pub(crate) use mux_calls::MuxCalls;
pub(crate) use relocation::{MovableStream, Relocation};
pub(crate) use standby::Standby;
pub(crate) use stream_end::end_stream_at;
pub(crate) use write_coalescing::CoalescedWrites;
