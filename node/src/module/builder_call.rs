//! Records what a registration has declared, so that a start can refuse a contradiction.

/// A question that a registration answers once at most.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Question {
    State,
    Hosts,
    Clients,
    Shards,
    Budget,
    Versions,
    Key,
    Host,
    Prefix,
    Origins,
    /// The routing of the method with this name.
    Routing(String),
}

/// An answer of a registration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct BuilderCall {
    pub(crate) question: Question,
    /// The answer as its author has written it: `.stateless()`.
    pub(crate) code: String,
}
