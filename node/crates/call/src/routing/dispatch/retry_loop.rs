//! Retries calls whose response was lost, if the method allows it.

use tokio::time::Instant;
use tonic::{Status, body::Body};

use super::{Dispatch, HostSearch};
use crate::{
    context::{error::CallError, message::Request},
    routing::{
        attempt::AttemptResponse,
        retry::{self, AttemptOutcome, lost_hosts::LostHosts, pending::ReplayableRequest},
    },
};

impl Dispatch<'_> {
    /// Retries the call until it receives a response or no further retries are allowed.
    ///
    /// `first` is the result of an attempt already made on the fast path, if any.
    pub(super) async fn respond_with_retries(
        &self,
        request: Request,
        mut first: Option<Result<AttemptResponse, Status>>,
    ) -> Result<AttemptResponse, Status> {
        let outgoing = ReplayableRequest::new(request);
        let mut attempts = retry::AttemptCounter::default();
        let mut lost_hosts = LostHosts::default();
        // The result of the most recent attempt that may have been executed.
        let mut lost = None;
        loop {
            let found = match first.take() {
                Some(found) => found,
                None => {
                    let Some(request) = outgoing.request() else {
                        // The request was too large to buffer, so it cannot be sent again.
                        return lost.unwrap_or_else(|| Err(CallError::Panicked.into()));
                    };
                    // The lost attempt may have run for a long time, which shouldn't count as waiting for the module.
                    let started_at = if lost.is_some() { Instant::now() } else { self.started_at };
                    Dispatch { started_at, ..*self }.find(HostSearch::new(request)).await
                }
            };
            let ended = match found {
                Ok(response) => self.buffer_unary(response).await,
                Err(status) => Err(status),
            };
            let delay = match AttemptOutcome::of(ended.as_ref().map(|response| response.response.headers())) {
                // This attempt didn't run, but an earlier one may have, in which case the caller must see that error.
                AttemptOutcome::NotRun => return lost.unwrap_or(ended),
                AttemptOutcome::Responded => {
                    self.slot.service.retries.responded();
                    return ended;
                }
                AttemptOutcome::MayHaveRun => {
                    let fields = ended.as_ref().map_or_else(|it| it.metadata().as_ref(), |it| it.response.headers());
                    lost_hosts.note(fields, self.slot, self.path)?;
                    attempts.next_delay(self.method.idempotent, &self.slot.service.retries)
                }
            };
            match delay {
                // Don't retry if the deadline would expire during the backoff.
                Some(delay) if self.context.deadline.is_none_or(|deadline| Instant::now() + delay < deadline) => {
                    // Keep only the headers, which contain the error. The body may hold a permit that the next attempt
                    // needs.
                    lost = Some(ended.map(|response| AttemptResponse::of(response.response.map(|_| Body::empty()))));
                    tokio::time::sleep(delay).await;
                }
                _ => return ended,
            }
        }
    }

    /// Buffers a unary response from another process, up to the replay limit.
    ///
    /// This allows a response that is interrupted partway through to be retried like one that never arrived.
    async fn buffer_unary(&self, attempt_response: AttemptResponse) -> Result<AttemptResponse, Status> {
        if !self.method.unary {
            return Ok(attempt_response);
        }
        let Some(from) = &attempt_response.from else { return Ok(attempt_response) };
        match retry::buffer_response(attempt_response.response).await {
            Ok(response) => Ok(AttemptResponse { response, ..attempt_response }),
            Err(error) => Err(from.connection_lost(self.slot, error.message().to_owned()).into()),
        }
    }
}
