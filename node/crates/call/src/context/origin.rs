//! Classification of calls by where they originated.

/// The source from which this node received a call.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum CallOrigin {
    /// The call was made by a module or by the application in this process.
    #[default]
    Here = 0,
    /// The call was received from a client through the ingress.
    Client = 1,
    /// The call was received from another node.
    Node = 2,
    /// The work belongs to a call that has already been counted.
    Part = 3,
}
