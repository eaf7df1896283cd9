//! Helpers that all templates share.

use askama::Template;
use axum::http::header;
use axum::response::{Html, IntoResponse, Response};
use outpost::web;
use time::OffsetDateTime;
use time::macros::format_description;

/// Pages show what users have written, so they may only load our own assets, and not be framed.
const CONTENT_SECURITY_POLICY: &str = "default-src 'self'; img-src data:; frame-ancestors 'none'";

pub type Page = web::Result<Response>;

pub fn render(template: &impl Template) -> Page {
    let headers = [(header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY)];
    Ok((headers, Html(template.render()?)).into_response())
}

/// Returns the letter that stands in for a user's picture.
pub fn initial(name: &str) -> String {
    name.chars().take(1).flat_map(char::to_uppercase).collect()
}

/// Formats a time in UTC, as in `Jan 5, 09:30 UTC`.
pub fn format_time(time: &OffsetDateTime) -> String {
    let format = format_description!("[month repr:short] [day padding:none], [hour]:[minute] UTC");
    time.to_utc().format(format).unwrap_or_default()
}
