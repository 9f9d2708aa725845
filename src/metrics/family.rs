//! How a metric is defined: its name and kind, what it applies to, and the function that reads its samples.

use super::{Metric, MetricKind, MetricValue, Metrics};
use crate::collections::histogram::Histogram;
use crate::registration::Registration;
use crate::snapshot::{FlowStatus, SessionGroupStatus, TopologyStatus};
use crate::state::stats::totals::Totals;

/// A metric, and how it is read.
pub(super) struct Family {
    pub(super) metric: Metric,
    pub(super) read: Read,
}

/// Receives a sample: a label besides the labels of the topology, and the value.
pub(super) type Emit<'e> = dyn FnMut(Option<(&'static str, &'static str)>, MetricValue<'_>) + 'e;

pub(super) enum Read {
    /// One sample for each listener and dialler of sessions.
    Sessions(fn(&SessionGroupStatus, &mut Emit<'_>)),
    /// A metric of the whole engine.
    Engine(fn(&Metrics, &mut Emit<'_>)),
    /// A metric of each topology for which `of` returns true.
    Topology { of: fn(&Registration) -> bool, read: fn(&Row<'_>, &mut Emit<'_>) },
}

/// The data of one topology.
pub(super) struct Row<'a> {
    pub(super) status: &'a TopologyStatus,
    pub(super) totals: &'a Totals,
    pub(super) flow: &'a FlowStatus,
}

/// Defines a metric of the engine.
pub(super) const fn engine(metric: Metric, read: fn(&Metrics, &mut Emit<'_>)) -> Family {
    Family { metric, read: Read::Engine(read) }
}

/// Defines a metric of topologies.
pub(super) const fn topology(
    metric: Metric,
    of: fn(&Registration) -> bool,
    read: fn(&Row<'_>, &mut Emit<'_>),
) -> Family {
    Family { metric, read: Read::Topology { of, read } }
}

pub(super) const fn sessions(metric: Metric, read: fn(&SessionGroupStatus, &mut Emit<'_>)) -> Family {
    Family { metric, read: Read::Sessions(read) }
}

pub(super) const fn counter(name: &'static str, help: &'static str) -> Metric {
    Metric { name, help, unit: None, kind: MetricKind::Counter }
}

pub(super) const fn gauge(name: &'static str, help: &'static str) -> Metric {
    Metric { name, help, unit: None, kind: MetricKind::Gauge }
}

pub(super) const fn state_set(name: &'static str, help: &'static str) -> Metric {
    Metric { name, help, unit: None, kind: MetricKind::StateSet }
}

pub(super) const fn in_unit(metric: Metric, unit: &'static str) -> Metric {
    Metric { unit: Some(unit), ..metric }
}

pub(super) const fn expiry(name: &'static str) -> Metric {
    in_unit(gauge(name, "When its own certificate expires, in Unix time"), "seconds")
}

pub(super) const fn spans(name: &'static str, help: &'static str) -> Metric {
    Metric { name, help, unit: Some("seconds"), kind: MetricKind::Histogram }
}

// ---- The registrations that a metric applies to ----

pub(super) fn every(_: &Registration) -> bool {
    true
}

/// Returns true for ends that have connections to peers or publishers.
pub(super) fn connects(end: &Registration) -> bool {
    !matches!(end, Registration::Publisher(_))
}

pub(super) fn dials(end: &Registration) -> bool {
    matches!(end, Registration::Client(_) | Registration::MeshNode(_) | Registration::Subscriber(_))
}

pub(super) fn accepts(end: &Registration) -> bool {
    matches!(end, Registration::Server(_) | Registration::MeshNode(_))
}

/// Returns true for ends that exchange probes with their peers.
pub(super) fn asks(end: &Registration) -> bool {
    matches!(end, Registration::Server(_) | Registration::Client(_) | Registration::MeshNode(_))
}

pub(super) fn requests(end: &Registration) -> bool {
    matches!(end, Registration::Client(_) | Registration::MeshNode(_))
}

pub(super) fn sends(end: &Registration) -> bool {
    !matches!(end, Registration::Subscriber(_))
}

// ---- Values ----

pub(super) fn count(emit: &mut Emit<'_>, count: u64) {
    emit(None, MetricValue::Count(count));
}

pub(super) fn number(emit: &mut Emit<'_>, number: usize) {
    count(emit, number as u64);
}

/// Emits one sample for each kind.
pub(super) fn kinds(
    emit: &mut Emit<'_>,
    label: &'static str,
    kinds: impl IntoIterator<Item = (&'static str, u64)>,
) {
    for (kind, count) in kinds {
        emit(Some((label, kind)), MetricValue::Count(count));
    }
}

/// Emits one sample for each state.
pub(super) fn states<T: PartialEq>(
    emit: &mut Emit<'_>,
    metric: &'static str,
    all: &[(T, &'static str)],
    now: &T,
) {
    kinds(emit, metric, all.iter().map(|(state, name)| (*name, u64::from(state == now))));
}

pub(super) fn histogram(emit: &mut Emit<'_>, of: &Histogram) {
    emit(None, MetricValue::Spans { buckets: &of.cumulated(), count: of.count(), sum: of.sum() });
}
