//! The request that is sent through the router for each render of a page. This module performs no I/O.

use std::net::{IpAddr, Ipv4Addr};

use http::{HeaderName, HeaderValue, Request, Uri, header, request::Parts};
use outpost_call::web::{ConnectionInfo, router::Body};

use crate::client::STREAM_PARAMETER;

/// The headers that would make the router respond with anything but the whole, uncompressed HTML.
const DROPPED_HEADERS: [HeaderName; 5] =
    [header::ACCEPT, header::ACCEPT_ENCODING, header::IF_MODIFIED_SINCE, header::IF_NONE_MATCH, header::RANGE];

#[derive(Debug)]
pub(crate) struct PageRequest {
    uri: Uri,
    headers: Vec<(HeaderName, HeaderValue)>,
    remote: Option<ConnectionInfo>,
}

/// Splits the query of a request for a stream into that of its page and the value of the stream's parameter.
pub(crate) fn split_query(query: &str) -> Option<(Option<&str>, &str)> {
    match query.rsplit_once('&') {
        Some((of_page, last)) => Some((Some(of_page), last.strip_prefix(STREAM_PARAMETER)?)),
        None => Some((None, query.strip_prefix(STREAM_PARAMETER)?)),
    }
}

impl PageRequest {
    /// Returns the request of the page that a request for a stream belongs to.
    ///
    /// Everything is copied, because the original values keep the connection's whole read buffer alive.
    pub(crate) fn of_stream(head: &Parts, query: Option<&str>) -> Result<Self, http::Error> {
        let path = head.uri.path();
        let target = query.map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"));
        let mut headers = Vec::with_capacity(head.headers.len());
        for (name, value) in &head.headers {
            if !DROPPED_HEADERS.contains(name) {
                let mut copy = HeaderValue::from_bytes(value.as_bytes())?;
                copy.set_sensitive(value.is_sensitive());
                headers.push((name.clone(), copy));
            }
        }
        Ok(Self { uri: Uri::try_from(target.into_bytes())?, headers, remote: head.extensions.get().copied() })
    }

    /// Returns the request that a stranger would send for the same URL.
    pub(crate) fn anonymous(&self) -> Self {
        Self {
            uri: self.uri.clone(),
            headers: self.headers.iter().filter(|(name, _)| name == header::HOST).cloned().collect(),
            remote: self.remote.map(|remote| ConnectionInfo::new(Ipv4Addr::UNSPECIFIED.into(), remote.is_secure)),
        }
    }

    /// Returns bytes that are the same for two requests if their anonymous forms are.
    pub(crate) fn url(&self) -> Vec<u8> {
        let mut url = vec![u8::from(self.remote.is_some_and(|remote| remote.is_secure))];
        for (_, host) in self.headers.iter().filter(|(name, _)| name == header::HOST) {
            url.extend_from_slice(host.as_bytes());
            url.push(b'\n');
        }
        url.extend_from_slice(self.uri.to_string().as_bytes());
        url
    }

    pub(crate) fn path(&self) -> &str {
        self.uri.path()
    }

    pub(crate) fn client(&self) -> Option<IpAddr> {
        Some(self.remote?.address)
    }

    pub(crate) fn build(&self) -> Request<Body> {
        let mut request = Request::new(Body::empty());
        *request.uri_mut() = self.uri.clone();
        let headers = request.headers_mut();
        headers.insert(header::ACCEPT, HeaderValue::from_static("text/html"));
        for (name, value) in &self.headers {
            headers.append(name, value.clone());
        }
        if let Some(remote) = self.remote {
            request.extensions_mut().insert(remote);
        }
        request
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_parameter_selects_a_stream() {
        assert_eq!(split_query("outpost-live=open"), Some((None, "open")));
        assert_eq!(split_query("a=1&b&outpost-live=resume"), Some((Some("a=1&b"), "resume")));
        assert_eq!(split_query("outpost-live=open&a=1"), None);
        assert_eq!(split_query("next=outpost-live=open"), None);
    }
}
