//! Parses and matches the path templates of `google.api.http`: `/v1/{name=shelves/*/books/*}:publish`.

use std::ops::Range;

use percent_encoding::percent_decode_str;

#[derive(Debug)]
pub(crate) struct Template {
    pub(crate) segments: Vec<Segment>,
    /// The path of each variable's field, and the variable's segments.
    pub(crate) variables: Vec<(String, Range<usize>)>,
    /// The custom verb with its colon, or nothing.
    pub(crate) verb: String,
}

/// A segment of a template. The more specific segment is the lesser one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Segment {
    Literal(String),
    /// `*`
    One,
    /// `**`
    Many,
}

impl Template {
    pub(crate) fn parse(text: &str) -> Option<Self> {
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
                    "*" => Segment::One,
                    "**" if !segments.contains(&Segment::Many) => Segment::Many,
                    _ if segment.contains(['{', '}', '*']) => return None,
                    _ => Segment::Literal(segment.to_owned()),
                });
            }
            variables.extend(field.map(|field| (field.to_owned(), start..segments.len())));
            rest = after;
        }
        Some(Self { segments, variables, verb: verb.to_owned() })
    }

    /// Returns a key by which the more specific of two templates sorts first.
    pub(crate) fn specificity(&self) -> impl Ord + use<> {
        let many = self.segments.iter().position(|segment| *segment == Segment::Many);
        let (head, tail) = self.segments.split_at(many.map_or(self.segments.len(), |many| many + 1));
        (self.verb.is_empty(), head.to_vec(), std::cmp::Reverse(tail.len()), tail.to_vec())
    }

    /// Returns the value of each variable, if the path matches.
    pub(crate) fn matches(&self, path: &str) -> Option<Vec<String>> {
        let parts: Vec<&str> = path.strip_prefix('/')?.strip_suffix(&self.verb)?.split('/').collect();
        let many = self.segments.iter().position(|segment| *segment == Segment::Many);
        // The number of parts that `**` takes.
        let taken = (parts.len() + 1).checked_sub(self.segments.len()).filter(|taken| many.is_some() || *taken == 1)?;
        let at = |index: usize| if many.is_some_and(|many| many < index) { index + taken - 1 } else { index };
        let fits = self.segments.iter().enumerate().all(|(index, segment)| match segment {
            Segment::Literal(literal) => literal == parts[at(index)],
            Segment::One => !parts[at(index)].is_empty(),
            Segment::Many => true,
        });
        let value = |(_, range): &(String, Range<usize>)| {
            let mut text = parts[at(range.start)..at(range.end)].join("/");
            // In a variable of several segments, an escaped slash stays escaped.
            if self.segments[range.clone()] != [Segment::One] {
                text = text.replace("%2F", "%252F").replace("%2f", "%252f");
            }
            Some(percent_decode_str(&text).decode_utf8().ok()?.into_owned())
        };
        fits.then(|| self.variables.iter().map(value).collect())?
    }
}
