//! Serves a stream as server-sent events.

use std::convert::Infallible;

use axum::response::{
    IntoResponse as _, Response, Sse,
    sse::{Event, KeepAlive},
};
use futures_util::{Stream, StreamExt as _, stream};
use serde::Serialize;
use serde_json::json;
use tonic::Status;

use super::error_page::error;

/// Returns a response that sends each item of `items` as a server-sent event, encoded as JSON.
///
/// Keep-alive comments are sent while the stream is idle. If the stream yields an error, the last event is named
/// `failure`, and contains the HTTP status code and the message that [`Error`](super::error_page::Error) would respond with:
///
/// ```text
/// data: {"value":1}
///
/// event: failure
/// data: {"message":"the ticket was deleted","status":404}
/// ```
///
/// Browsers reconnect when a stream ends, so close the `EventSource` on a failure that a retry cannot fix.
///
/// # Examples
///
/// ```
/// use axum::{extract::State, response::Response};
/// use outpost::{Queries, web};
/// # use outpost_docs::v1::Count;
///
/// async fn all_counts(State(counts): State<Queries<Count>>) -> Response {
///     web::sse(counts.keys("").limit(20).watch())
/// }
/// ```
pub fn sse<T: Serialize + 'static>(items: impl Stream<Item = Result<T, Status>> + Send + 'static) -> Response {
    let events = items.map(|item| Event::default().json_data(item?).map_err(|it| Status::internal(it.to_string())));
    let events = stream::try_unfold(Some(Box::pin(events)), |events| async move {
        let Some(mut events) = events else { return Ok::<_, Infallible>(None) };
        Ok(match events.next().await {
            Some(Ok(event)) => Some((event, Some(events))),
            Some(Err(status)) => Some((failure(status), None)),
            None => None,
        })
    });
    Sse::new(events).keep_alive(KeepAlive::new()).into_response()
}

fn failure(status: Status) -> Event {
    let response = error(status);
    let data = json!({"message": response.body().trim_end(), "status": response.status().as_u16()});
    Event::default().event("failure").data(data.to_string())
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    #[tokio::test]
    async fn error_ends_the_stream_without_revealing_internal_details() {
        for (status, expected) in [
            (Status::not_found("no such order"), r#"{"message":"no such order","status":404}"#),
            (Status::unavailable("db-2 is down"), r#"{"message":"Service Unavailable","status":503}"#),
        ] {
            // The source never ends by itself.
            let items = stream::iter([Ok("a\nb"), Err(status), Ok("late")]).chain(stream::pending());
            let body = sse(items).into_body().collect().await.unwrap().to_bytes();
            assert_eq!(body, format!("data: \"a\\nb\"\n\nevent: failure\ndata: {expected}\n\n"));
        }
    }
}
