//! Decides whether a site's cookies and links are for HTTPS. This module performs no I/O.

use std::net::IpAddr;

use http::{HeaderMap, header, uri::Authority};

/// Returns `true` if cookies should be `Secure` and links should use `https`, given a request's headers.
///
/// A node cannot tell whether a proxy has terminated TLS, so this assumes HTTPS everywhere but in local development: the
/// `Host` is `localhost` or a loopback address, and `X-Forwarded-Proto` doesn't say `https`.
///
/// # Examples
///
/// ```
/// use http::HeaderMap;
///
/// fn session_cookie(request: &HeaderMap, token: &str) -> String {
///     let secure = if outpost::web::expects_https(request) { "; Secure" } else { "" };
///     format!("session={token}; HttpOnly; SameSite=Lax{secure}")
/// }
///
/// let request = http::Request::get("/").header("host", "shop.example").body(()).unwrap();
/// assert!(session_cookie(request.headers(), "17").ends_with("Secure"));
/// ```
#[must_use]
pub fn expects_https(headers: &HeaderMap) -> bool {
    let forwarded = headers.get_all("x-forwarded-proto");
    if forwarded.iter().any(|scheme| !scheme.as_bytes().eq_ignore_ascii_case(b"http")) {
        return true;
    }
    let authority = headers.get(header::HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    !authority.is_some_and(|authority| is_loopback(authority.host()))
}

fn is_loopback(host: &str) -> bool {
    match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) => address.is_loopback(),
        Err(_) => host == "localhost" || host.ends_with(".localhost"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_local_development_goes_without_https() {
        for (host, forwarded, expected) in [
            ("shop.example", None, true),
            ("shop.example", Some("http"), true),
            ("localhost.example", None, true),
            ("10.0.0.5:7000", None, true),
            ("", None, true),
            ("127.0.0.1:7000", Some("https"), true),
            ("127.0.0.1:7000", Some("http"), false),
            ("[::1]:7000", None, false),
            ("localhost:7000", None, false),
            ("shop.localhost", None, false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(header::HOST, host.parse().unwrap());
            if let Some(scheme) = forwarded {
                headers.insert("x-forwarded-proto", scheme.parse().unwrap());
            }
            assert_eq!(expects_https(&headers), expected, "{host} {forwarded:?}");
        }
    }
}
