//! Tells where a call comes from.

/// The origin of a call.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Origin {
    /// A module of this process, or its main program.
    #[default]
    Here = 0,
    /// A client, by the ingress.
    Client = 1,
    /// Another node.
    Node = 2,
    /// A part of a call that is already counted.
    Part = 3,
}
