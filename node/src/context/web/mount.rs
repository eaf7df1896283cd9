//! Defines [`Mount`]: the requests that are for one web module. Pure.

use std::fmt;

/// A host and a prefix of paths.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Mount {
    /// A name, or `*.` and the end of names. Empty for all hosts.
    pub(crate) host: String,
    /// The segments that a path begins with, without a slash behind them. Empty for all paths.
    pub(crate) prefix: String,
    /// Whether the module also gets the forms and WebSockets of other origins.
    pub(crate) allows_cross_origin: bool,
}

impl Mount {
    /// Returns the declarations that can't be used, each with its problem.
    pub(crate) fn faults(&self) -> Vec<(&'static str, String)> {
        let Self { host, prefix, .. } = self;
        let mut faults = Vec::new();
        let name = host.strip_prefix("*.").unwrap_or(host);
        if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte)) {
            faults.push((
                "host",
                format!("`{host}` is no host; write `shop.example` or `*.shop.example`, without a port"),
            ));
        }
        let is_plain = prefix.bytes().all(|byte| byte.is_ascii_graphic() && !b"?#*{}".contains(&byte));
        if !is_plain || !prefix.is_empty() && !prefix.starts_with('/') {
            faults.push(("at", format!("`{prefix}` is no prefix of paths; write `/` or `/admin`, without patterns")));
        }
        faults
    }

    pub(crate) fn has_same_place(&self, other: &Self) -> bool {
        self.host == other.host && self.prefix == other.prefix
    }

    /// Returns whether a request is for this mount. `authority` may have a port.
    pub(crate) fn takes(&self, authority: &str, path: &str) -> bool {
        let is_below = path.strip_prefix(&self.prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        is_below && (self.host.is_empty() || self.has_host(authority))
    }

    fn has_host(&self, authority: &str) -> bool {
        let name = authority.split(':').next().unwrap_or_default().trim_end_matches('.').to_ascii_lowercase();
        self.host.strip_prefix('*').map_or(name == self.host, |end| name.ends_with(end))
    }

    /// Returns a key by which the most specific of two mounts is the larger one. The host counts first.
    pub(crate) fn specificity(&self) -> impl Ord + use<> {
        (!self.host.is_empty() && !self.host.starts_with('*'), self.host.len(), self.prefix.len())
    }

    /// Returns the first path of the mount.
    pub(crate) fn path(&self) -> &str {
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
    fn most_specific_mount_takes_a_request_by_whole_segments() {
        let mounts = [("", ""), ("", "/admin"), ("*.shop.example", ""), ("a.shop.example", "/api")];
        let mounts =
            mounts.map(|(host, prefix)| Mount { host: host.to_owned(), prefix: prefix.to_owned(), ..Mount::default() });
        for (authority, path, wanted) in [
            ("localhost:7000", "/admin", "/admin"),
            ("localhost", "/admin/users", "/admin"),
            ("[::1]:7000", "/administrator", "/"),
            ("A.Shop.Example.:443", "/api/x", "a.shop.example/api"),
            ("a.shop.example", "/admin", "*.shop.example/"),
            ("myshop.example", "/", "/"),
        ] {
            let taker = mounts.iter().filter(|mount| mount.takes(authority, path)).max_by_key(|it| it.specificity());
            assert_eq!(taker.unwrap().to_string(), wanted, "{authority}{path}");
        }
    }
}
