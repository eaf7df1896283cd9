//! Makes a call again while its answer is lost and its method allows that.

use outpost_proto::v1::Delivery;
use tokio::time::Instant;
use tonic::{Status, body::Body};

use super::{Dispatch, Search};
use crate::{
    call::{
        attempt::AttemptResponse,
        retry::{self, TryOutcome, lost_hosts::LostHosts, pending::RememberedRequest},
        target::Target,
    },
    context::{error::CallError, headers, message::Request},
    host::dedupe::REPEATED_WITHIN,
};

impl Dispatch<'_> {
    /// Makes the call until it is known to have run, or may not be made again. `first` is the end of a try that
    /// the fast path has made.
    pub(super) async fn repeat(
        &self,
        request: Request,
        mut first: Option<Result<AttemptResponse, Status>>,
    ) -> Result<AttemptResponse, Status> {
        let outgoing = RememberedRequest::new(request);
        let mut tries = retry::Tries::default();
        let mut lost_hosts = LostHosts::default();
        // The result of the last try, if the module may have run.
        let mut lost = None;
        // No try runs at a lower epoch.
        let first_epoch = self.slot.epoch().unwrap_or_default();
        let began = Instant::now();
        loop {
            let found = match first.take() {
                Some(found) => found,
                None => {
                    let Some(mut request) = outgoing.request() else {
                        // The request is too large to remember, so it was sent once.
                        return lost.unwrap_or_else(|| Err(CallError::Panicked.into()));
                    };
                    if lost.is_some() && self.method.delivery == Delivery::Dedupe {
                        headers::write_repeat(request.headers_mut(), first_epoch);
                    }
                    // A try that was lost may have run for long. That time was no wait for the module.
                    let began = if lost.is_some() { Instant::now() } else { self.began };
                    Dispatch { began, ..*self }.find(Search::new(request)).await
                }
            };
            let ended = match found {
                Ok(response) => self.whole(response).await,
                Err(status) => Err(status),
            };
            let pause = match TryOutcome::of(ended.as_ref().map(|response| response.response.headers())) {
                // This try did not run, but an earlier one may have.
                TryOutcome::NotRun => return lost.unwrap_or(ended),
                TryOutcome::Responded => {
                    self.slot.service.retries.responded();
                    return ended;
                }
                TryOutcome::MayHaveRun => {
                    let fields = ended.as_ref().map_or_else(|it| it.metadata().as_ref(), |it| it.response.headers());
                    lost_hosts.note(fields, self.slot, self.path)?;
                    let found = self.finds_cached_responses() && began.elapsed() < REPEATED_WITHIN;
                    tries.again(self.method.delivery, found, &self.slot.service.retries)
                }
            };
            match pause {
                Some(pause) if self.context.deadline.is_none_or(|deadline| Instant::now() + pause < deadline) => {
                    // The error is in the headers. The rest may hold a permit or a seat, which the next try needs.
                    lost = Some(ended.map(|response| AttemptResponse::of(response.response.map(|_| Body::empty()))));
                    tokio::time::sleep(pause).await;
                }
                _ => return ended,
            }
        }
    }

    /// Returns whether the next try meets the answers that the instance of the last one has kept.
    fn finds_cached_responses(&self) -> bool {
        match &**self.slot.target() {
            Target::Hosts(hosts) if hosts.replicated => false,
            Target::Pool(_) | Target::External(_) => false,
            _ => self.slot.facts().dedupe_cache_moves,
        }
    }

    /// Waits for all of a unary answer from another node, up to the size that is worth remembering. An answer that breaks off
    /// later is lost like one that never came.
    async fn whole(&self, attempt_response: AttemptResponse) -> Result<AttemptResponse, Status> {
        if !self.method.unary {
            return Ok(attempt_response);
        }
        let Some(from) = &attempt_response.from else { return Ok(attempt_response) };
        match retry::arrived(attempt_response.response).await {
            Ok(response) => Ok(AttemptResponse { response, ..attempt_response }),
            Err(error) => Err(from.broken(self.slot, error.message().to_owned()).into()),
        }
    }
}
