//! Metrics for a collector: a fixed list of counters, gauges and histograms. Their labels are the kind of a
//! topology, its end, its registered name, and words from fixed lists. No label is an endpoint, a RID or a
//! connection id (contract §9). So the number of series does not grow with the number of peers.

mod families;
mod family;
mod take;
mod text;

use std::time::Duration;

use crate::collections::histogram::Histogram;
use crate::registration::Registration;
use crate::snapshot::{FlowStatus, Snapshot};
use crate::state::stats::totals::Totals;
use families::FAMILIES;
use family::{Family, Read, Row};

/// The values of all metrics at one moment. They borrow nothing, so another thread can serve them.
///
/// `Display` writes OpenMetrics text. Its content type is
/// `application/openmetrics-text; version=1.0.0; charset=utf-8`. For any other collector,
/// [`for_each`](Self::for_each) visits all samples.
///
/// ```
/// # let mut engine = wakeful::EngineBuilder::new().build()?;
/// let mut metrics = wakeful::Metrics::default();
/// engine.metrics_into(&mut metrics); // for example once a second; reuses the memory
/// let text = metrics.to_string();
/// assert!(text.contains("\nwakeful_stalls_total 0\n") && text.ends_with("# EOF\n"));
/// # Ok::<(), wakeful::StartError>(())
/// ```
#[derive(Debug, Clone, Default)]
#[doc(alias("Prometheus", "OpenMetrics"))]
pub struct Metrics {
    /// A snapshot whose lists `intents`, `nodes`, `connections` and `sources` are empty.
    snapshot: Snapshot,
    turns: Histogram,
    /// The totals of each topology, in the order of the snapshot's topologies. They include the traffic of
    /// connections that are still open.
    totals: Vec<Totals>,
    flows: Vec<FlowStatus>,
    ring_connections: u64,
}

/// A metric: a family of samples that share a name and differ in their labels.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Metric {
    /// The name in OpenMetrics: without `_total`, and with the unit at the end.
    pub name: &'static str,
    /// A one-line description for a person.
    pub help: &'static str,
    /// The unit, if the metric has one.
    pub unit: Option<&'static str>,
    /// The kind of the metric.
    pub kind: MetricKind,
}

/// The kind of a metric, as OpenMetrics defines it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum MetricKind {
    /// A value that only grows. It starts at zero when the engine is made, or when its topology is
    /// registered.
    Counter,
    /// A value that can rise and fall.
    Gauge,
    /// Spans of time, counted by length.
    Histogram,
    /// A sample for each state, with the metric's own name as label. The sample of the present state is 1,
    /// all others are 0.
    StateSet,
}

/// A value of a metric, with its labels.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Sample<'a> {
    /// The metric of this sample.
    pub metric: &'static Metric,
    /// Names and values of the labels. Each value is a word from a fixed list, except the registered name of
    /// a topology.
    pub labels: &'a [(&'static str, &'a str)],
    /// The counted or measured value.
    pub value: MetricValue<'a>,
}

/// A counted or measured value.
#[derive(Debug, Clone, Copy, PartialEq)]
#[non_exhaustive]
pub enum MetricValue<'a> {
    /// A number; 0 or 1 in a state set.
    Count(u64),
    /// A span of time.
    Span(Duration),
    /// Many spans of time, as a histogram.
    #[non_exhaustive]
    Spans {
        /// For each upper bound, the number of spans up to and including that length. Spans above the last
        /// bound count only in `count`.
        buckets: &'a [(Duration, u64)],
        /// The number of spans.
        count: u64,
        /// The sum of all spans.
        sum: Duration,
    },
}

/// The error for a name that no metric has.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("no metric is called `{name}`")]
#[non_exhaustive]
pub struct UnknownMetric {
    /// The unknown name.
    pub name: String,
}

impl Metric {
    /// Returns all metrics.
    pub fn all() -> impl Iterator<Item = &'static Self> {
        FAMILIES.iter().map(|family| &family.metric)
    }

    /// Returns the metric with this name. Use it to collect only some metrics.
    ///
    /// # Errors
    ///
    /// [`UnknownMetric`] if no metric has this name.
    pub fn named(name: &str) -> Result<&'static Self, UnknownMetric> {
        Self::all().find(|metric| metric.name == name).ok_or_else(|| UnknownMetric { name: name.to_owned() })
    }
}

impl Metrics {
    /// Calls `visit` with every sample. Metrics come in the order of [`Metric::all`]. Within a metric,
    /// topologies come in the order of [`Snapshot::topologies`].
    pub fn for_each(&self, mut visit: impl FnMut(&Sample<'_>)) {
        for Family { metric, read } in FAMILIES {
            match read {
                Read::Engine(read) => read(self, &mut |label, value| {
                    visit(&Sample { metric, labels: label.as_slice(), value });
                }),
                Read::Sessions(read) => {
                    for group in &self.snapshot.session_groups {
                        read(group, &mut |label, value| {
                            let end = if group.is_listener { "listener" } else { "dialler" };
                            let labels = [
                                ("topology", "Stream"),
                                ("name", group.channel.as_str()),
                                ("end", end),
                                label.unwrap_or_default(),
                            ];
                            visit(&Sample {
                                metric,
                                labels: &labels[..labels.len() - usize::from(label.is_none())],
                                value,
                            });
                        });
                    }
                }
                Read::Topology { of, read } => {
                    for ((status, totals), flow) in
                        self.snapshot.topologies.iter().zip(&self.totals).zip(&self.flows)
                    {
                        if of(&status.registration) {
                            read(&Row { status, totals, flow }, &mut |label, value| {
                                let labels = labels(&status.registration, label);
                                let count = labels.len() - usize::from(label.is_none());
                                visit(&Sample { metric, labels: &labels[..count], value });
                            });
                        }
                    }
                }
            }
        }
    }
}

/// Returns the labels of a topology and one more label. Without `more`, the last label is empty.
fn labels<'a>(
    registration: &'a Registration,
    more: Option<(&'static str, &'static str)>,
) -> [(&'static str, &'a str); 4] {
    let (topology, end, name) = match registration {
        Registration::Server(name) => ("ClientServer", "server", name.as_str()),
        Registration::Client(name) => ("ClientServer", "client", name.as_str()),
        Registration::MeshNode(name) => ("RouteMesh", "node", name.as_str()),
        Registration::Publisher(name) => ("Fanout", "publisher", name.as_str()),
        Registration::Subscriber(name) => ("Fanout", "subscriber", name.as_str()),
    };
    [("topology", topology), ("name", name), ("end", end), more.unwrap_or_default()]
}
