//! Parsing and matching of `google.api.http` path templates, such as `/v1/{name=shelves/*/books/*}:publish`.

use std::ops::Range;

use percent_encoding::percent_decode_str;

#[derive(Debug)]
pub(crate) struct PathTemplate {
    pub(crate) segments: Vec<PathSegment>,
    /// The field path of each variable and the range of segments that it captures.
    pub(crate) variables: Vec<(String, Range<usize>)>,
    /// The custom verb including the leading colon, or an empty string if there is none.
    pub(crate) verb: String,
}

/// A path template segment. More specific segments sort first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PathSegment {
    Literal(String),
    /// The `*` wildcard, which matches exactly one segment.
    One,
    /// The `**` wildcard, which matches zero or more segments.
    Many,
}

impl PathTemplate {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        // A colon only starts a custom verb if it is in the last segment and outside of any variable.
        let verb = text.rfind(':').filter(|colon| !text[*colon..].contains(['/', '}'])).unwrap_or(text.len());
        let (mut rest, verb) = text.split_at(verb);
        let mut segments = Vec::new();
        let mut variables = Vec::new();
        while segments.is_empty() || !rest.is_empty() {
            rest = rest.strip_prefix('/')?;
            let (field, pattern, after) = match rest.strip_prefix('{') {
                Some(variable) => {
                    let (variable, after) = variable.split_once('}')?;
                    let (field, pattern) = variable.split_once('=').unwrap_or((variable, "*"));
                    (Some(field), pattern, after)
                }
                None => {
                    let (literal, after) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
                    (None, literal, after)
                }
            };
            let start = segments.len();
            for segment in pattern.split('/') {
                segments.push(match segment {
                    "*" => PathSegment::One,
                    "**" if !segments.contains(&PathSegment::Many) => PathSegment::Many,
                    _ if segment.contains(['{', '}', '*']) => return None,
                    _ => PathSegment::Literal(segment.to_owned()),
                });
            }
            variables.extend(field.map(|field| (field.to_owned(), start..segments.len())));
            rest = after;
        }
        Some(Self { segments, variables, verb: verb.to_owned() })
    }

    /// Returns a sort key that orders more specific templates first.
    pub(crate) fn specificity(&self) -> impl Ord + use<> {
        let many = self.segments.iter().position(|segment| *segment == PathSegment::Many);
        let (head, tail) = self.segments.split_at(many.map_or(self.segments.len(), |many| many + 1));
        (self.verb.is_empty(), head.to_vec(), std::cmp::Reverse(tail.len()), tail.to_vec())
    }

    /// Matches `path` against the template and returns the captured variable values.
    pub(crate) fn matches(&self, path: &str) -> Option<Vec<String>> {
        let parts: Vec<&str> = path.strip_prefix('/')?.strip_suffix(&self.verb)?.split('/').collect();
        let many = self.segments.iter().position(|segment| *segment == PathSegment::Many);
        // Number of path segments consumed by `**`.
        let taken = (parts.len() + 1).checked_sub(self.segments.len()).filter(|taken| many.is_some() || *taken == 1)?;
        // Segments that follow `**` are shifted by the number of path segments that it consumed.
        let at = |index: usize| if many.is_some_and(|many| many < index) { index + taken - 1 } else { index };
        let fits = self.segments.iter().enumerate().all(|(index, segment)| match segment {
            PathSegment::Literal(literal) => literal == parts[at(index)],
            PathSegment::One => !parts[at(index)].is_empty(),
            PathSegment::Many => true,
        });
        let value = |(_, range): &(String, Range<usize>)| {
            let mut text = parts[at(range.start)..at(range.end)].join("/");
            // Slashes must stay percent-encoded in multi-segment variables, so escape them again before decoding.
            if self.segments[range.clone()] != [PathSegment::One] {
                text = text.replace("%2F", "%252F").replace("%2f", "%252f");
            }
            Some(percent_decode_str(&text).decode_utf8().ok()?.into_owned())
        };
        fits.then(|| self.variables.iter().map(value).collect())?
    }
}
