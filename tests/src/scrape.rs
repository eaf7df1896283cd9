//! Scrapes and parses a node's Prometheus metrics.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use nom_openmetrics::{MetricDescriptor, MetricType, parser::openmetrics};
use outpost::Node;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

/// A parsed `GET /metrics` response.
#[derive(Debug)]
pub struct Scrape {
    samples: Vec<Sample>,
    /// The type of each metric, keyed by the name used in queries.
    pub families: BTreeMap<String, &'static str>,
}

#[derive(Debug)]
struct Sample {
    name: String,
    labels: Vec<(String, String)>,
    value: f64,
}

/// Returns the metrics of a node.
///
/// # Panics
/// Panics if the request fails or the response is not valid OpenMetrics.
pub async fn scrape(node: &Node) -> Scrape {
    let at = node.metrics_address().expect("`metrics.listen` is set");
    let (head, page) = get(at, "/metrics", "application/openmetrics-text;version=1.0.0").await.expect("request failed");
    assert!(head.starts_with("HTTP/1.1 200 "), "{head}\n{page}");
    assert!(head.contains("content-type: application/openmetrics-text; version=1.0.0; charset=utf-8"), "{head}");
    Scrape::parse(&page)
}

/// Sends a plain HTTP GET request and returns the response headers and body.
///
/// # Errors
/// Returns an error if the request fails or times out.
pub async fn get(at: SocketAddr, path: &str, accept: &str) -> std::io::Result<(String, String)> {
    let asking = async {
        let mut stream = TcpStream::connect(at).await?;
        stream
            .write_all(
                format!("GET {path} HTTP/1.1\r\nhost: node\r\nconnection: close\r\naccept: {accept}\r\n\r\n")
                    .as_bytes(),
            )
            .await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        let (head, text) = response.split_once("\r\n\r\n").ok_or(std::io::ErrorKind::UnexpectedEof)?;
        Ok((head.to_owned(), text.to_owned()))
    };
    timeout(Duration::from_secs(10), asking).await.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()))
}

/// Sends a health probe and returns the status code and response body.
///
/// # Errors
/// Returns an error if no valid HTTP response is received.
pub async fn probe(at: SocketAddr, path: &str) -> std::io::Result<(u16, String)> {
    let (head, text) = get(at, path, "*/*").await?;
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    Ok((status.ok_or(std::io::ErrorKind::InvalidData)?, text))
}

/// Waits until the value of a metric satisfies `wanted`.
///
/// # Panics
/// Panics on timeout.
pub async fn until(node: &Node, name: &str, labels: &[(&str, &str)], wanted: impl Fn(f64) -> bool) {
    outpost_testkit::until(name, async || match scrape(node).await.get(name, labels) {
        Some(value) if wanted(value) => Ok(()),
        other => Err(format!("{labels:?}: {other:?}")),
    })
    .await;
}

impl Scrape {
    fn parse(page: &str) -> Self {
        let (_, families) = openmetrics(page).unwrap_or_else(|error| panic!("{error}\n{page}"));
        let mut samples = Vec::new();
        let mut names = BTreeMap::new();
        for family in families {
            let described = |is: fn(&MetricDescriptor<'_>) -> bool| family.descriptors.iter().find(|about| is(about));
            let of_type = described(|about| matches!(about, MetricDescriptor::Type { .. }));
            let Some(MetricDescriptor::Type { metric: name, r#type: kind }) = of_type else {
                panic!("no type: {family:?}")
            };
            let (suffix, kind) = match kind {
                MetricType::Counter => ("_total", "counter"),
                MetricType::Info => ("_info", "info"),
                MetricType::Gauge => ("", "gauge"),
                // The parser may report a histogram as an unknown type.
                MetricType::Histogram | MetricType::Unknown("histogram") => ("", "histogram"),
                other => panic!("{name} is a {other:?}"),
            };
            assert!(
                described(|about| matches!(about, MetricDescriptor::Help { help, .. } if help.ends_with('.')))
                    .is_some(),
                "{name} should have help text that ends with a period"
            );
            assert!(name.starts_with("outpost_") || name.starts_with("own_"), "{name} has an unexpected prefix");
            assert_eq!(names.insert(format!("{name}{suffix}"), kind), None, "duplicate metric {name}");
            for sample in &family.samples {
                assert!(sample.name().starts_with(name), "{} in {name}", sample.name());
                let labels = sample.labels().iter().map(|label| (label.name.to_owned(), label.value.clone()));
                let sample =
                    Sample { name: sample.name().to_owned(), labels: labels.collect(), value: sample.number() };
                samples.push(sample);
            }
        }
        Self { samples, families: names }
    }

    /// Returns the sum of the samples with this name and these labels, or `None` if there are none.
    #[must_use]
    pub fn get(&self, name: &str, labels: &[(&str, &str)]) -> Option<f64> {
        let has = |sample: &&Sample| {
            let known = |(key, value): &(&str, &str)| sample.labels.iter().any(|(k, v)| k == key && v == value);
            sample.name == name && labels.iter().all(known)
        };
        let found: Vec<f64> = self.samples.iter().filter(has).map(|sample| sample.value).collect();
        (!found.is_empty()).then(|| found.iter().sum())
    }

    /// Returns the sum like [`Self::get`], or 0 if there are no samples.
    #[must_use]
    pub fn sum(&self, name: &str, labels: &[(&str, &str)]) -> f64 {
        self.get(name, labels).unwrap_or(0.0)
    }

    /// Returns all values of a label.
    #[must_use]
    pub fn labels(&self, label: &str) -> BTreeSet<&str> {
        let labels = self.samples.iter().flat_map(|sample| &sample.labels);
        labels.filter(|(key, _)| key == label).map(|(_, value)| value.as_str()).collect()
    }
}
