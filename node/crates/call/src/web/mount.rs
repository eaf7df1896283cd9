//! Matches HTTP requests to web modules by host and path prefix.

use std::fmt;

/// The host and path prefix at which a web module is mounted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Mount {
    /// A hostname or a wildcard such as `*.shop.example`. An empty string matches any host.
    pub host: String,
    /// The path prefix, without a trailing slash. An empty string matches any path, and a segment such as `{id}` matches
    /// any segment that is not empty.
    pub prefix: String,
}

impl Mount {
    /// Creates a mount for all hosts.
    pub fn at(prefix: &str) -> Self {
        Self { host: String::new(), prefix: prefix.trim_end_matches('/').to_owned() }
    }

    /// Validates the mount, returning the name of each invalid option along with an error message.
    pub fn faults(&self) -> Vec<(&'static str, String)> {
        let Self { host, prefix, .. } = self;
        let mut faults = Vec::new();
        let name = host.strip_prefix("*.").unwrap_or(host);
        if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte)) {
            faults.push((
                "host",
                format!(
                    "expected a hostname without a port, such as `shop.example` or `*.shop.example`, found `{host}`"
                ),
            ));
        }
        if !prefix.is_empty() && !prefix.starts_with('/') || !self.segments().all(is_valid_segment) {
            let expected = "a path prefix such as `/`, `/admin` or `/articles/{slug}/comments`";
            faults.push(("at", format!("expected {expected}, found `{prefix}`")));
        }
        faults
    }

    fn segments(&self) -> impl Iterator<Item = &str> {
        self.prefix.split('/').skip(1)
    }

    /// Returns `true` if some request matches both mounts, and neither is more specific than the other.
    pub fn overlaps(&self, other: &Self) -> bool {
        let can_both_match = |(a, b): (&str, &str)| a == b || is_parameter(a) || is_parameter(b);
        let intersects = self.host == other.host && self.segments().zip(other.segments()).all(can_both_match);
        intersects && self.covers(other) == other.covers(self)
    }

    /// Returns `true` if this mount's prefix matches every path that the other's does.
    fn covers(&self, other: &Self) -> bool {
        let mut theirs = other.segments();
        self.segments().all(|own| theirs.next().is_some_and(|segment| own == segment || is_parameter(own)))
    }

    /// Returns `true` if a request matches this mount. `authority` may include a port.
    pub fn matches(&self, authority: &str, path: &str) -> bool {
        let mut segments = path.split('/').skip(1);
        let is_below = self.segments().all(|own| {
            segments.next().is_some_and(|segment| own == segment || is_parameter(own) && !segment.is_empty())
        });
        is_below && (self.host.is_empty() || self.has_host(authority))
    }

    fn has_host(&self, authority: &str) -> bool {
        let name = authority.split(':').next().unwrap_or_default().trim_end_matches('.').to_ascii_lowercase();
        self.host.strip_prefix('*').map_or(name == self.host, |end| name.ends_with(end))
    }

    /// Returns a sort key that is greater for more specific mounts. The host takes precedence over the path.
    pub fn specificity(&self) -> impl Ord + use<> {
        let is_exact_host = !self.host.is_empty() && !self.host.starts_with('*');
        let literals = self.segments().filter(|segment| !is_parameter(segment)).count();
        (is_exact_host, self.host.len(), self.segments().count(), literals)
    }

    /// Returns the root path of the mount.
    pub fn path(&self) -> &str {
        if self.prefix.is_empty() { "/" } else { &self.prefix }
    }
}

fn is_parameter(segment: &str) -> bool {
    segment.starts_with('{')
}

fn is_valid_segment(segment: &str) -> bool {
    match segment.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')) {
        Some(name) => !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_'),
        None => segment.bytes().all(|byte| byte.is_ascii_graphic() && !b"?#*{}".contains(&byte)),
    }
}

impl fmt::Display for Mount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.host, self.path())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_specific_mount_matches_on_whole_segments() {
        let mounts = [
            ("", ""),
            ("", "/admin"),
            ("", "/admin/{section}/log"),
            ("", "/admin/a/log"),
            ("*.shop.example", ""),
            ("a.shop.example", "/api"),
        ];
        let mounts = mounts.map(|(host, prefix)| Mount { host: host.to_owned(), prefix: prefix.to_owned() });
        for (authority, path, expected) in [
            ("localhost:7000", "/admin", "/admin"),
            ("localhost", "/admin/users", "/admin"),
            ("localhost", "/admin/users/log/17", "/admin/{section}/log"),
            ("localhost", "/admin/a/log", "/admin/a/log"),
            ("localhost", "/admin//log", "/admin"),
            ("[::1]:7000", "/administrator", "/"),
            ("A.Shop.Example.:443", "/api/x", "a.shop.example/api"),
            ("a.shop.example", "/admin", "*.shop.example/"),
            ("myshop.example", "/", "/"),
        ] {
            let matched =
                mounts.iter().filter(|mount| mount.matches(authority, path)).max_by_key(|it| it.specificity());
            assert_eq!(matched.unwrap().to_string(), expected, "{authority}{path}");
        }
    }

    #[test]
    fn mounts_overlap_unless_one_is_more_specific() {
        let at = Mount::at;
        for (a, b, expected) in [
            ("", "", true),
            ("/articles/{id}", "/articles/{slug}", true),
            ("/articles/feed", "/articles/{slug}/comments", true),
            ("/{team}/settings", "/admin/{page}", true),
            ("/articles", "/articles/{slug}/comments", false),
            ("/articles/feed", "/articles/{slug}", false),
            ("/articles/{slug}/likes", "/articles/{slug}/comments", false),
        ] {
            assert_eq!((at(a).overlaps(&at(b)), at(b).overlaps(&at(a))), (expected, expected), "{a} and {b}");
        }
    }
}
