//! A client for the streaming chat completions of any OpenAI-compatible provider.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use outpost::{BoxError, Result, Secret, Status};
use reqwest::header::RETRY_AFTER;
use reqwest::{Response, StatusCode};
use serde::{Deserialize, Serialize};
use sse_core::{SseDecoder, SseEvent};
use url::Url;

use super::wire::{ChatEvent, ChatMessage, ChatRequest, DONE, ToolCallDelta};
use crate::error::ChatError;
use crate::messages::ToolCall;
use crate::tools;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for which a provider can be silent before the attempt fails.
const READ_TIMEOUT: Duration = Duration::from_secs(120);
/// The delay after a 429 response that doesn't specify one in seconds.
const DEFAULT_RETRY_SECONDS: u64 = 10;
/// The length at which an answer is cut short, in case a model never stops.
const MAX_TEXT_BYTES: usize = 100_000;
/// The ways in which providers report that a session is too long. They have no common error code.
const CONTEXT_ERRORS: [&str; 3] = [
    "context_length_exceeded",
    "exceed_context_size_error",
    "maximum context length",
];

/// A model's whole response.
#[derive(Debug, Serialize, Deserialize)]
pub struct Completion {
    pub text: String,
    pub tool_calls: Vec<ToolCall>,
    pub is_cut_short: bool,
}

pub struct Client {
    http: reqwest::Client,
    url: Url,
    model: String,
    api_key: Option<Secret>,
}

impl Client {
    pub fn new(
        base_url: &str,
        model: &str,
        api_key: Option<Secret>,
    ) -> std::result::Result<Self, BoxError> {
        let url = format!("{}/chat/completions", base_url.trim_end_matches('/'));
        let url = match Url::parse(&url) {
            Ok(url) if matches!(url.scheme(), "http" | "https") => url,
            _ => {
                return Err(
                    format!("`base_url` must be an HTTP or HTTPS URL, not {base_url:?}").into(),
                );
            }
        };
        use_ring();
        let mut http = reqwest::Client::builder()
            .connect_timeout(CONNECT_TIMEOUT)
            .read_timeout(READ_TIMEOUT);
        // A proxy from the environment could not reach a provider on this machine, such as the fake.
        if matches!(url.host_str(), Some("127.0.0.1" | "localhost")) {
            http = http.no_proxy();
        }
        Ok(Self {
            http: http.build()?,
            url,
            model: model.to_owned(),
            api_key,
        })
    }

    /// Requests a completion. A refusal ends the calling job, and any other error has it retried.
    pub async fn complete(
        &self,
        messages: Vec<ChatMessage>,
    ) -> Result<CompletionStream, ChatError> {
        let mut request = self.http.post(self.url.clone()).json(&ChatRequest {
            model: self.model.clone(),
            messages,
            tools: tools::definitions(),
            stream: true,
        });
        if let Some(api_key) = &self.api_key {
            request = request.bearer_auth(api_key.expose());
        }
        let response = request.send().await?;
        match response.status() {
            status if status.is_success() => Ok(CompletionStream::new(response)),
            StatusCode::TOO_MANY_REQUESTS => {
                let status = Status::resource_exhausted("the provider is rate limiting us");
                Err(outpost::retry_after(status, retry_delay(&response)).into())
            }
            status if status.is_server_error() || status == StatusCode::REQUEST_TIMEOUT => {
                Err(format!("the provider responded with {status}").into())
            }
            status => {
                // The body can describe our account, so users only get to see the status.
                let body = response.text().await.unwrap_or_default();
                tracing::warn!(%status, body, "the provider rejected a request");
                if CONTEXT_ERRORS.iter().any(|text| body.contains(text)) {
                    return Err(ChatError::ContextExceeded.into());
                }
                let status = status.as_u16();
                Err(ChatError::ModelRejected { status }.into())
            }
        }
    }
}

/// Makes reqwest use ring, as Outpost does, so that only one cryptography library is compiled.
#[allow(
    deprecated,
    reason = "rustls prefers AWS-LC for its post-quantum key exchange"
)]
fn use_ring() {
    // This only fails if a provider is already installed.
    let _ = rustls::crypto::ring::default_provider().install_default();
}

fn retry_delay(response: &Response) -> Duration {
    let header = response.headers().get(RETRY_AFTER);
    let seconds = header.and_then(|value| value.to_str().ok()?.parse().ok());
    Duration::from_secs(seconds.unwrap_or(DEFAULT_RETRY_SECONDS).clamp(1, 3600))
}

/// A response that is still arriving.
pub struct CompletionStream {
    response: Response,
    decoder: SseDecoder,
    /// The bytes that have been received but not decoded.
    buffer: Bytes,
    text: String,
    tool_calls: BTreeMap<usize, ToolCall>,
    finish_reason: Option<String>,
}

impl CompletionStream {
    fn new(response: Response) -> Self {
        Self {
            response,
            decoder: SseDecoder::new(),
            buffer: Bytes::new(),
            text: String::new(),
            tool_calls: BTreeMap::new(),
            finish_reason: None,
        }
    }

    /// Returns the next piece of text, or `None` at the end of the answer.
    pub async fn next_text(&mut self) -> Result<Option<String>> {
        while self.text.len() < MAX_TEXT_BYTES {
            let data = match self.next_data().await? {
                Some(data) if data == DONE => return Ok(None),
                Some(data) => data,
                None if self.finish_reason.is_some() => return Ok(None),
                None => return Err("the provider's response ended before the answer did".into()),
            };
            let event: ChatEvent = serde_json::from_str(&data)?;
            if let Some(error) = event.error {
                return Err(format!("the provider reported an error: {error}").into());
            }
            // An event without a choice carries other data, such as the token usage.
            let Some(choice) = event.choices.unwrap_or_default().pop() else {
                continue;
            };
            if choice.finish_reason.is_some() {
                self.finish_reason = choice.finish_reason;
            }
            let delta = choice.delta.unwrap_or_default();
            for piece in delta.tool_calls.unwrap_or_default() {
                self.add_to_tool_call(piece);
            }
            if let Some(text) = delta.content.filter(|text| !text.is_empty()) {
                self.text.push_str(&text);
                return Ok(Some(text));
            }
        }
        self.finish_reason = Some("length".to_owned());
        Ok(None)
    }

    pub fn into_completion(self) -> Completion {
        Completion {
            text: self.text,
            tool_calls: self.tool_calls.into_values().collect(),
            is_cut_short: matches!(
                self.finish_reason.as_deref(),
                Some("length" | "content_filter")
            ),
        }
    }

    /// Returns the data of the next server-sent event, or `None` at the end of the response.
    async fn next_data(&mut self) -> Result<Option<String>> {
        loop {
            match self.decoder.next(&mut self.buffer).transpose()? {
                Some(SseEvent::Message(event)) => return Ok(Some(event.data)),
                Some(SseEvent::Retry(_)) => {}
                None => match self.response.chunk().await? {
                    Some(bytes) => self.buffer = bytes,
                    None => return Ok(None),
                },
            }
        }
    }

    fn add_to_tool_call(&mut self, piece: ToolCallDelta) {
        // Without an index, a piece is a whole call.
        let index = piece.index.unwrap_or(self.tool_calls.len());
        let call = self.tool_calls.entry(index).or_default();
        let function = piece.function.unwrap_or_default();
        if call.id.is_empty() {
            call.id = piece.id.unwrap_or_default();
        }
        if call.name.is_empty() {
            call.name = function.name.unwrap_or_default();
        }
        call.arguments += &function.arguments.unwrap_or_default();
    }
}
