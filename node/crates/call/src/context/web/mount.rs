//! Matches HTTP requests to web modules by host and path prefix.

use std::fmt;

/// The host and path prefix at which a web module is mounted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Mount {
    /// A hostname or a wildcard such as `*.shop.example`. An empty string matches any host.
    pub host: String,
    /// The path prefix, without a trailing slash. An empty string matches any path.
    pub prefix: String,
    /// Whether cross-origin form submissions and WebSocket connections are allowed.
    pub allows_cross_origin: bool,
}

impl Mount {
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
        let is_plain = prefix.bytes().all(|byte| byte.is_ascii_graphic() && !b"?#*{}".contains(&byte));
        if !is_plain || !prefix.is_empty() && !prefix.starts_with('/') {
            faults.push(("at", format!("expected a literal path prefix, such as `/` or `/admin`, found `{prefix}`")));
        }
        faults
    }

    pub fn has_same_location(&self, other: &Self) -> bool {
        self.host == other.host && self.prefix == other.prefix
    }

    /// Returns `true` if a request matches this mount. `authority` may include a port.
    pub fn matches(&self, authority: &str, path: &str) -> bool {
        let is_below = path.strip_prefix(&self.prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        is_below && (self.host.is_empty() || self.has_host(authority))
    }

    fn has_host(&self, authority: &str) -> bool {
        let name = authority.split(':').next().unwrap_or_default().trim_end_matches('.').to_ascii_lowercase();
        self.host.strip_prefix('*').map_or(name == self.host, |end| name.ends_with(end))
    }

    /// Returns a sort key that is greater for more specific mounts. The host takes precedence over the path.
    pub fn specificity(&self) -> impl Ord + use<> {
        (!self.host.is_empty() && !self.host.starts_with('*'), self.host.len(), self.prefix.len())
    }

    /// Returns the root path of the mount.
    pub fn path(&self) -> &str {
        if self.prefix.is_empty() { "/" } else { &self.prefix }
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
        let mounts = [("", ""), ("", "/admin"), ("*.shop.example", ""), ("a.shop.example", "/api")];
        let mounts =
            mounts.map(|(host, prefix)| Mount { host: host.to_owned(), prefix: prefix.to_owned(), ..Mount::default() });
        for (authority, path, expected) in [
            ("localhost:7000", "/admin", "/admin"),
            ("localhost", "/admin/users", "/admin"),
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
}
