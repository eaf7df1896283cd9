//! Follows the messages of a connection in both directions, to tell whether the server is working for it.
//!
//! See [the protocol](https://www.postgresql.org/docs/current/protocol-flow.html). The bytes can be split anywhere.

/// sqlx tests a connection by sending this message, which is a `Sync` with nothing before it.
pub(super) const PING: &[u8] = b"S\0\0\0\x04";
pub(super) const TERMINATE: &[u8] = b"X\0\0\0\x04";

/// The query with which the pool checks that a connection has finished its `COPY`, and has read the response.
pub const COPY_CHECK: &str = "SELECT true AS outpost_copy_check";
/// The start of a script that ends with a commit.
pub const COMMIT_PREFIX: &str = "/* COMMIT */";

pub(super) const HEADER_SIZE: usize = 5;
/// Stands for the startup message, which has no type. Like a query, it ends with `ReadyForQuery`.
const STARTUP: u8 = 0;
const CANCEL_REQUEST_CODE: u32 = 80_877_102;
/// The size of the largest `BackendKeyData`.
const MAX_BODY_SIZE: usize = 260;

/// The state of a connection, from its first byte.
#[derive(Debug)]
pub(super) struct Exchange {
    from_client: Framer,
    from_server: Framer,
    /// How many `ReadyForQuery` messages the server still has to send.
    pending: u32,
    /// Whether the client has begun an extended query without sending its `Sync`.
    is_unsynced: bool,
    has_left: bool,
    /// Whether the last request may be a `COPY`, and has not failed.
    is_copy: bool,
    /// Whether any request since the last [`COPY_CHECK`] may have been a `COPY`.
    needs_copy_check: bool,
    /// Whether one of the pending requests is a commit.
    is_committing: bool,
    /// The body of `BackendKeyData`.
    cancel_key: Vec<u8>,
    /// The transaction status of the last `ReadyForQuery`.
    status: u8,
}

impl Exchange {
    pub(super) fn new() -> Self {
        let from_client = Framer { header: vec![STARTUP], ..Framer::default() };
        Self {
            from_client,
            from_server: Framer::default(),
            pending: 0,
            is_unsynced: false,
            has_left: false,
            is_copy: false,
            needs_copy_check: false,
            is_committing: false,
            cancel_key: Vec::new(),
            status: b'I',
        }
    }

    pub(super) fn record_request(&mut self, mut bytes: &[u8]) {
        while let Some((kind, body)) = self.from_client.next_message(&mut bytes) {
            match kind {
                STARTUP | b'Q' | b'S' => {
                    let is_check = body.starts_with(COPY_CHECK.as_bytes());
                    // sqlx doesn't count a `COPY` as pending, so the pool goes on to test a connection that has dropped one.
                    self.has_left |= (kind == b'S' || is_check) && self.is_copy && self.pending > 0;
                    self.is_copy = kind == b'Q' && may_be_copy(body);
                    self.needs_copy_check = (self.needs_copy_check || self.is_copy) && !is_check;
                    self.is_committing |= body == b"COMMIT\0" || body.starts_with(COMMIT_PREFIX.as_bytes());
                    self.pending += 1;
                    self.is_unsynced = false;
                }
                b'X' => self.has_left = true,
                // Passwords and the data of a `COPY` continue an earlier request.
                b'p' | b'd' | b'c' | b'f' => {}
                _ => self.is_unsynced = true,
            }
        }
    }

    pub(super) fn record_response(&mut self, mut bytes: &[u8]) {
        while let Some(message) = self.from_server.next_message(&mut bytes) {
            match message {
                (b'K', key) => self.cancel_key = key.to_vec(),
                // sqlx reports an error without waiting for the end of the response.
                (b'E', _) => self.is_copy = false,
                (b'Z', &[status]) => {
                    self.pending = self.pending.saturating_sub(1);
                    self.is_committing &= self.pending > 0;
                    self.status = status;
                }
                _ => {}
            }
        }
    }

    /// Returns `true` if the server may be running a statement.
    pub(super) fn is_busy(&self) -> bool {
        self.pending > 0 || self.is_unsynced
    }

    /// Returns `true` once the client has said that it is closing the connection, or has abandoned a running `COPY`.
    pub(super) fn has_left(&self) -> bool {
        self.has_left
    }

    pub(super) fn needs_copy_check(&self) -> bool {
        self.needs_copy_check
    }

    /// Returns `true` if a pooler may have given the connection's server to another client.
    pub(super) fn is_between_transactions(&self) -> bool {
        self.is_idle() && self.status == b'I'
    }

    fn is_idle(&self) -> bool {
        !self.is_busy() && self.is_between_requests() && self.from_server.header.is_empty()
    }

    /// Returns `true` unless the client has only sent part of a message.
    pub(super) fn is_between_requests(&self) -> bool {
        self.from_client.header.is_empty()
    }

    /// Returns how the server would respond to a [`PING`], if that would have no other effect.
    pub(super) fn ping_response(&self) -> Option<[u8; 6]> {
        self.is_idle().then_some([b'Z', 0, 0, 0, 5, self.status])
    }

    /// Returns the message that cancels the running statement from another connection, once the client has logged in.
    ///
    /// A commit has none. If it is waiting for a synchronous standby, cancelling would make it visible without that.
    pub(super) fn cancel_request(&self) -> Option<Vec<u8>> {
        if self.cancel_key.is_empty() || self.is_committing {
            return None;
        }
        let length = self.cancel_key.len() as u32 + 8;
        Some([&length.to_be_bytes(), &CANCEL_REQUEST_CODE.to_be_bytes(), &self.cancel_key[..]].concat())
    }
}

/// Returns `true` if `request` starts with a message that may be a `COPY`.
pub(super) fn may_start_copy(request: &[u8]) -> bool {
    request.split_at_checked(HEADER_SIZE).is_some_and(|(header, query)| header[0] == b'Q' && may_be_copy(query))
}

/// Judges a query by its start. The server can run a `COPY TO` for a long time before it says that it is one.
fn may_be_copy(mut query: &[u8]) -> bool {
    loop {
        let (rest, end): (_, &[u8]) = match query.trim_ascii_start() {
            [b'-', b'-', rest @ ..] => (rest, b"\n"),
            [b'/', b'*', rest @ ..] => (rest, b"*/"),
            [b';', ..] => return true,
            rest => return rest.first_chunk::<4>().is_none_or(|word| word.eq_ignore_ascii_case(b"copy")),
        };
        let Some(size) = rest.windows(end.len()).position(|it| it == end) else { return true };
        // Comments can be nested.
        if rest[..size].windows(2).any(|it| it == b"/*") {
            return true;
        }
        query = &rest[size + end.len()..];
    }
}

/// Splits one direction into messages, without buffering more than the start of each.
#[derive(Debug, Default)]
struct Framer {
    /// The framer collects the current message's type and length here.
    header: Vec<u8>,
    /// The start of its body.
    body: Vec<u8>,
    /// How much of its body has not been read, once the header is complete.
    remaining: usize,
}

impl Framer {
    /// Advances `bytes` past the end of the next message, and returns its type and the start of its body.
    fn next_message(&mut self, bytes: &mut &[u8]) -> Option<(u8, &[u8])> {
        if self.header.len() < HEADER_SIZE {
            self.header.extend(take(bytes, HEADER_SIZE - self.header.len()));
            let length = u32::from_be_bytes(self.header.get(1..)?.try_into().ok()?);
            self.remaining = length.saturating_sub(4) as usize;
            self.body.clear();
        }
        let part = take(bytes, self.remaining);
        self.remaining -= part.len();
        self.body.extend(&part[..part.len().min(MAX_BODY_SIZE - self.body.len())]);
        if self.remaining > 0 {
            return None;
        }
        let kind = self.header[0];
        self.header.clear();
        Some((kind, &self.body))
    }
}

/// Removes up to `count` bytes from the start of `bytes`.
fn take<'a>(bytes: &mut &'a [u8], count: usize) -> &'a [u8] {
    let (start, rest) = bytes.split_at(count.min(bytes.len()));
    *bytes = rest;
    start
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    const KEY: [u8; 8] = [1, 2, 3, 4, 5, 6, 7, 8];

    fn message(kind: u8, body: &[u8]) -> Vec<u8> {
        [&[kind][..], &(body.len() as u32 + 4).to_be_bytes(), body].concat()
    }

    fn logged_in() -> Exchange {
        let mut exchange = Exchange::new();
        exchange.record_request(&message(0, b"\0\x03\0\0user\0shop\0\0")[1..]);
        exchange.record_response(&message(b'R', &[0, 0, 0, 3]));
        exchange.record_request(&message(b'p', b"secret\0"));
        assert_eq!((exchange.ping_response(), exchange.cancel_request()), (None, None));
        exchange.record_response(&[message(b'R', &[0; 4]), message(b'K', &KEY), message(b'Z', b"I")].concat());
        exchange
    }

    #[test]
    fn cancel_request_has_the_key_of_the_session() {
        assert_eq!(logged_in().cancel_request().unwrap(), [&[0, 0, 0, 16, 0x04, 0xd2, 0x16, 0x2e][..], &KEY].concat());
    }

    #[test]
    fn server_is_busy_until_it_has_responded_to_every_request() {
        let mut exchange = logged_in();
        assert!(!exchange.is_busy());
        exchange.record_request(&[message(b'Q', b"ROLLBACK\0"), message(b'Q', b"BEGIN\0")].concat());
        exchange.record_response(&message(b'Z', b"I"));
        assert!(exchange.is_busy());
        exchange.record_response(&message(b'Z', b"T"));
        assert_eq!(exchange.ping_response().unwrap()[..], message(b'Z', b"T"));
    }

    #[test]
    fn sync_that_ends_a_query_is_not_a_ping() {
        let mut exchange = logged_in();
        exchange.record_request(&message(b'E', &[0; 5]));
        assert_eq!(exchange.ping_response(), None);
    }

    #[test]
    fn ping_response_never_interrupts_a_notification() {
        let mut exchange = logged_in();
        exchange.record_response(&message(b'A', &[0; 20])[..10]);
        assert_eq!(exchange.ping_response(), None);
    }

    #[test]
    fn ping_during_a_copy_abandons_it() {
        let long_comment = format!("/*{}*/ COPY t TO STDOUT", " ".repeat(MAX_BODY_SIZE));
        for (query, is_copy) in [
            ("\n Copy t FROM STDIN", true),
            ("-- a\n/* b */COPY t TO STDOUT", true),
            ("/* a /* b */ SELECT */ COPY t TO STDOUT", true),
            (&long_comment, true),
            ("-- copy\n/* copy */ (SELECT)", false),
            ("COMMIT", false),
        ] {
            let mut exchange = logged_in();
            exchange.record_request(&[&message(b'Q', query.as_bytes()), PING].concat());
            assert_eq!(exchange.has_left(), is_copy, "{query}");
        }
    }

    #[test]
    fn copy_needs_a_check_whatever_follows_it() {
        let mut exchange = logged_in();
        for (query, needs_check) in
            [("BEGIN", false), ("COPY t TO STDOUT", true), ("COMMIT", true), (COPY_CHECK, false)]
        {
            exchange.record_request(&message(b'Q', query.as_bytes()));
            exchange.record_response(&message(b'Z', b"I"));
            assert_eq!((exchange.needs_copy_check(), exchange.has_left()), (needs_check, false), "{query}");
        }
    }

    #[test]
    fn commit_cannot_be_cancelled_even_if_a_rollback_follows() {
        for commit in ["COMMIT\0".to_owned(), format!("{COMMIT_PREFIX} SELECT; COMMIT\0")] {
            let mut exchange = logged_in();
            exchange.record_request(&[message(b'Q', commit.as_bytes()), message(b'Q', b"ROLLBACK\0")].concat());
            assert_eq!(exchange.cancel_request(), None);
            exchange.record_response(&message(b'Z', b"I").repeat(2));
            assert!(exchange.cancel_request().is_some());
        }
    }

    /// Bodies that look like the messages which matter.
    fn bodies() -> impl Strategy<Value = Vec<Vec<u8>>> {
        let parts = prop::sample::select(vec![PING.to_vec(), TERMINATE.to_vec(), message(b'Z', b"E"), vec![b'K'; 300]]);
        vec(vec(parts, 0..4).prop_map(|parts| parts.concat()), 0..5)
    }

    proptest! {
        #[test]
        fn state_depends_neither_on_data_nor_on_how_it_is_split(bodies in bodies(), size in 1..400usize) {
            let messages = |kind| bodies.iter().flat_map(|body| message(kind, body)).collect::<Vec<_>>();
            let mut exchange = logged_in();
            for chunk in [messages(b'B'), PING.to_vec()].concat().chunks(size) {
                exchange.record_request(chunk);
                prop_assert_eq!(exchange.ping_response(), None);
            }
            for chunk in [messages(b'D'), message(b'Z', b"T")].concat().chunks(size) {
                prop_assert!(exchange.is_busy());
                exchange.record_response(chunk);
            }
            prop_assert_eq!(exchange.ping_response(), Some(*b"Z\0\0\0\x05T"));
            prop_assert_eq!(exchange.cancel_request(), logged_in().cancel_request());
            prop_assert!(!exchange.has_left() && !exchange.needs_copy_check());
        }
    }
}
