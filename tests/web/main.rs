//! Integration tests for web modules, live pages, the ingress and the authentication of clients.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

mod aborted_bodies;
mod auth;
mod axum_parity;
mod errors;
mod event_streams;
mod fairness;
mod floods;
mod forwarded_headers;
mod grpc_web;
mod ingress;
mod json;
mod keep_alive;
mod key_owners;
mod live_pages;
mod origins;
mod presence;
mod request_limits;
mod routers;
mod shared_port;
mod shutdown;
mod token_expiry;
mod token_issuers;
