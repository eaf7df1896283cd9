//! Parsing and formatting of the `traceparent` header.
//!
//! OpenTelemetry's propagator is not used because it clears unknown flags.

use data_encoding::HEXLOWER;
use http::{HeaderMap, HeaderValue};
use opentelemetry::{SpanId, TraceId};

use super::TRACEPARENT;

const SAMPLED: u8 = 1;

/// The contents of a `traceparent` header, identifying the parent of new spans.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TraceParent {
    pub(super) trace: TraceId,
    pub(super) span: SpanId,
    pub(super) flags: u8,
}

impl TraceParent {
    /// Placeholder parent for the root span of a new trace.
    pub(super) const ROOT: Self = Self { trace: TraceId::INVALID, span: SpanId::INVALID, flags: SAMPLED };

    /// Parses the `traceparent` header. Returns `None` if it is missing, malformed or duplicated.
    #[inline]
    pub(super) fn read(headers: &HeaderMap) -> Option<Self> {
        if headers.is_empty() {
            return None;
        }
        let mut all = headers.get_all(TRACEPARENT).iter();
        match (all.next(), all.next()) {
            (Some(only), None) => Self::parse(only.as_bytes()),
            _ => None,
        }
    }

    fn parse(text: &[u8]) -> Option<Self> {
        fn hex<const N: usize>(digits: Option<&[u8]>) -> Option<[u8; N]> {
            let mut bytes = [0; N];
            HEXLOWER.decode_mut(digits.filter(|digits| digits.len() == 2 * N)?, &mut bytes).ok()?;
            Some(bytes)
        }
        let mut parts = text.split(|byte| *byte == b'-');
        let [version] = hex(parts.next())?;
        let trace = hex(parts.next())?;
        let span = hex(parts.next())?;
        let [flags] = hex(parts.next())?;
        // Future versions of the format are allowed to append fields.
        let is_valid = version != 0xff && (version > 0 || parts.next().is_none()) && trace != [0; 16] && span != [0; 8];
        is_valid.then(|| Self { trace: TraceId::from_bytes(trace), span: SpanId::from_bytes(span), flags })
    }

    pub(super) fn is_sampled(self) -> bool {
        self.flags & SAMPLED != 0
    }

    pub(super) fn sampled(self, is_sampled: bool) -> Self {
        Self { flags: self.flags & !SAMPLED | u8::from(is_sampled), ..self }
    }
}

impl From<TraceParent> for HeaderValue {
    fn from(TraceParent { trace, span, flags }: TraceParent) -> Self {
        Self::try_from(format!("00-{trace}-{span}-{flags:02x}")).expect("hex digits are valid in a header value")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDS: &str = "000000000000000000000000000000ab-00000000000000cd";

    #[test]
    fn flags_are_preserved_and_later_versions_are_sent_as_version_0() {
        for (read, flags, is_sampled) in
            [("00-IDS-03", "03", true), ("00-IDS-02", "02", false), ("01-IDS-01-more", "01", true)]
        {
            let parent = TraceParent::parse(read.replace("IDS", IDS).as_bytes()).unwrap();
            assert_eq!(HeaderValue::from(parent), format!("00-{IDS}-{flags}"));
            assert_eq!(parent.is_sampled(), is_sampled);
        }
    }

    #[test]
    fn malformed_header_is_ignored() {
        let ids = [IDS.replace("ab", "00"), IDS.replace("cd", "00"), IDS.to_uppercase(), IDS[1..].to_owned()];
        let others = ["", "00-IDS", "ff-IDS-01", "00-IDS-01-more", "00-IDS-+1"].map(|text| text.replace("IDS", IDS));
        for text in ids.iter().map(|ids| format!("00-{ids}-01")).chain(others) {
            assert_eq!(TraceParent::parse(text.as_bytes()), None, "{text}");
        }
    }
}
