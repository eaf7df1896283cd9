//! Writes metrics in OpenMetrics' text format, by means of prometheus-client.

use std::fmt;

use prometheus_client::{
    encoding::{DescriptorEncoder, EncodeGaugeValue, MetricEncoder, NoLabelSet},
    metrics::MetricType,
    registry::Unit,
};

use crate::observe::counters::{BOUNDS_US, Durations};

/// Names and values of labels. The names are ours. The values are ours too, or names of the program or of a node.
pub(crate) type Labels<'a, const N: usize> = [(&'static str, &'a str); N];

/// The name of a metric, and its help text.
pub(crate) struct Description(pub(super) &'static str, pub(super) &'static str);

/// The page that answers one request. A metric without a value is left out.
pub(crate) struct Page<'a>(pub(super) DescriptorEncoder<'a>);

impl Page<'_> {
    /// Writes a metric that only grows. The name gets the suffix `_total`.
    pub(crate) fn counter<'v, const N: usize>(
        &mut self,
        about: Description,
        values: impl IntoIterator<Item = (Labels<'v, N>, u64)>,
    ) -> fmt::Result {
        self.family(&about, None, MetricType::Counter, values, |mut encoder, value| {
            encoder.encode_counter::<NoLabelSet, _, u64>(&value, None)
        })
    }

    /// Writes a time that only grows. The name gets the suffix `_seconds_total`.
    pub(crate) fn seconds<'v, const N: usize>(
        &mut self,
        about: Description,
        values: impl IntoIterator<Item = (Labels<'v, N>, f64)>,
    ) -> fmt::Result {
        self.family(&about, Some(&Unit::Seconds), MetricType::Counter, values, |mut encoder, value| {
            encoder.encode_counter::<NoLabelSet, _, u64>(&value, None)
        })
    }

    pub(crate) fn gauge<'v, const N: usize, V: EncodeGaugeValue>(
        &mut self,
        about: Description,
        values: impl IntoIterator<Item = (Labels<'v, N>, V)>,
    ) -> fmt::Result {
        self.family(&about, None, MetricType::Gauge, values, |mut encoder, value| encoder.encode_gauge(&value))
    }

    /// Writes a gauge without labels that is 1 or 0.
    pub(crate) fn flag(&mut self, about: Description, is_set: bool) -> fmt::Result {
        self.gauge(about, [([], u64::from(is_set))])
    }

    /// Writes a gauge in seconds or bytes. The name gets the unit as its suffix.
    pub(crate) fn gauge_in<'v, const N: usize, V: EncodeGaugeValue>(
        &mut self,
        unit: Unit,
        about: Description,
        values: impl IntoIterator<Item = (Labels<'v, N>, V)>,
    ) -> fmt::Result {
        self.family(&about, Some(&unit), MetricType::Gauge, values, |mut encoder, value| encoder.encode_gauge(&value))
    }

    /// Writes facts that do not change, as labels. The name gets the suffix `_info`.
    pub(crate) fn info<'v, const N: usize>(
        &mut self,
        about: Description,
        values: impl IntoIterator<Item = Labels<'v, N>>,
    ) -> fmt::Result {
        let values = values.into_iter().map(|labels| ([], labels));
        self.family(&about, None, MetricType::Info, values, |mut encoder, labels| encoder.encode_info(&labels))
    }

    /// Writes a histogram of durations, in seconds.
    pub(crate) fn durations<'v, const N: usize>(
        &mut self,
        about: Description,
        values: impl IntoIterator<Item = (Labels<'v, N>, &'v Durations)>,
    ) -> fmt::Result {
        self.family(&about, Some(&Unit::Seconds), MetricType::Histogram, values, |mut encoder, durations| {
            let (counts, sum) = durations.counts();
            let bounds = BOUNDS_US.iter().map(|us| *us as f64 / 1e6).chain([f64::INFINITY]);
            let buckets: Vec<_> = bounds.zip(counts).collect();
            encoder.encode_histogram::<NoLabelSet>(sum.as_secs_f64(), counts.iter().sum(), &buckets, None)
        })
    }

    /// Writes a histogram of counts. Each bucket has its upper bound, and nothing is above the last one.
    pub(crate) fn sizes(&mut self, about: Description, buckets: Vec<(u64, u64)>, sum: u64) -> fmt::Result {
        self.family(&about, None, MetricType::Histogram, [([], buckets)], |mut encoder, buckets| {
            let count = buckets.iter().map(|(_, count)| count).sum();
            let bounded = buckets.into_iter().map(|(bound, count)| (bound as f64, count));
            let buckets: Vec<_> = bounded.chain([(f64::INFINITY, 0)]).collect();
            encoder.encode_histogram::<NoLabelSet>(sum as f64, count, &buckets, None)
        })
    }

    fn family<'v, const N: usize, V>(
        &mut self,
        Description(name, help): &Description,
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
