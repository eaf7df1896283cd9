//! Helpers for encoding metric families with prometheus-client.

use std::fmt;

use outpost_core::histogram::{BOUNDS_US, LatencyHistogram};
use prometheus_client::{
    encoding::{DescriptorEncoder, EncodeGaugeValue, MetricEncoder, NoLabelSet},
    metrics::MetricType,
    registry::Unit,
};

/// Label names and values. Values must be constants, names defined by the application, or node names.
pub(crate) type Labels<'a, const N: usize> = [(&'static str, &'a str); N];

/// A metric's name and help text.
pub(crate) struct MetricDescriptor(pub(super) &'static str, pub(super) &'static str);

/// Encodes the metrics for a single scrape. Metric families without samples are omitted.
pub(crate) struct MetricsEncoder<'a>(pub(super) DescriptorEncoder<'a>);

impl MetricsEncoder<'_> {
    /// Writes a counter. The `_total` suffix is appended to the name.
    pub(crate) fn counter<'v, const N: usize>(
        &mut self,
        descriptor: MetricDescriptor,
        values: impl IntoIterator<Item = (Labels<'v, N>, u64)>,
    ) -> fmt::Result {
        self.family(&descriptor, None, MetricType::Counter, values, |mut encoder, value| {
            encoder.encode_counter::<NoLabelSet, _, u64>(&value, None)
        })
    }

    /// Writes a counter measured in seconds. The `_seconds_total` suffix is appended to the name.
    pub(crate) fn seconds<'v, const N: usize>(
        &mut self,
        descriptor: MetricDescriptor,
        values: impl IntoIterator<Item = (Labels<'v, N>, f64)>,
    ) -> fmt::Result {
        self.family(&descriptor, Some(&Unit::Seconds), MetricType::Counter, values, |mut encoder, value| {
            encoder.encode_counter::<NoLabelSet, _, u64>(&value, None)
        })
    }

    pub(crate) fn gauge<'v, const N: usize, V: EncodeGaugeValue>(
        &mut self,
        descriptor: MetricDescriptor,
        values: impl IntoIterator<Item = (Labels<'v, N>, V)>,
    ) -> fmt::Result {
        self.family(&descriptor, None, MetricType::Gauge, values, |mut encoder, value| encoder.encode_gauge(&value))
    }

    /// Writes a boolean as an unlabeled gauge with the value 0 or 1.
    pub(crate) fn flag(&mut self, descriptor: MetricDescriptor, is_set: bool) -> fmt::Result {
        self.gauge(descriptor, [([], u64::from(is_set))])
    }

    /// Writes a gauge with a unit, which is appended to the name.
    pub(crate) fn gauge_in<'v, const N: usize, V: EncodeGaugeValue>(
        &mut self,
        unit: Unit,
        descriptor: MetricDescriptor,
        values: impl IntoIterator<Item = (Labels<'v, N>, V)>,
    ) -> fmt::Result {
        self.family(&descriptor, Some(&unit), MetricType::Gauge, values, |mut encoder, value| {
            encoder.encode_gauge(&value)
        })
    }

    /// Writes an info metric, which exposes static information as labels. The `_info` suffix is appended to the name.
    pub(crate) fn info<'v, const N: usize>(
        &mut self,
        descriptor: MetricDescriptor,
        values: impl IntoIterator<Item = Labels<'v, N>>,
    ) -> fmt::Result {
        let values = values.into_iter().map(|labels| ([], labels));
        self.family(&descriptor, None, MetricType::Info, values, |mut encoder, labels| encoder.encode_info(&labels))
    }

    /// Writes a histogram of durations, in seconds.
    pub(crate) fn durations<'v, const N: usize>(
        &mut self,
        descriptor: MetricDescriptor,
        values: impl IntoIterator<Item = (Labels<'v, N>, &'v LatencyHistogram)>,
    ) -> fmt::Result {
        self.family(&descriptor, Some(&Unit::Seconds), MetricType::Histogram, values, |mut encoder, durations| {
            let (counts, sum) = durations.counts();
            let bounds = BOUNDS_US.iter().map(|us| *us as f64 / 1e6).chain([f64::INFINITY]);
            let buckets: Vec<_> = bounds.zip(counts).collect();
            encoder.encode_histogram::<NoLabelSet>(sum.as_secs_f64(), counts.iter().sum(), &buckets, None)
        })
    }

    /// Writes a histogram of sizes from `(upper bound, count)` pairs. No value may exceed the last bound.
    pub(crate) fn sizes(&mut self, descriptor: MetricDescriptor, buckets: Vec<(u64, u64)>, sum: u64) -> fmt::Result {
        self.family(&descriptor, None, MetricType::Histogram, [([], buckets)], |mut encoder, buckets| {
            let count = buckets.iter().map(|(_, count)| count).sum();
            let bounded = buckets.into_iter().map(|(bound, count)| (bound as f64, count));
            let buckets: Vec<_> = bounded.chain([(f64::INFINITY, 0)]).collect();
            encoder.encode_histogram::<NoLabelSet>(sum as f64, count, &buckets, None)
        })
    }

    fn family<'v, const N: usize, V>(
        &mut self,
        MetricDescriptor(name, help): &MetricDescriptor,
        unit: Option<&Unit>,
        kind: MetricType,
        values: impl IntoIterator<Item = (Labels<'v, N>, V)>,
        encode: impl Fn(MetricEncoder<'_>, V) -> fmt::Result,
    ) -> fmt::Result {
        let mut values = values.into_iter().peekable();
        if values.peek().is_none() {
            return Ok(());
        }
        let mut family = self.0.encode_descriptor(name, help, unit, kind)?;
        for (labels, value) in values {
            encode(family.encode_family(&labels)?, value)?;
        }
        Ok(())
    }
}
