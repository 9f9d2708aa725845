//! Writes metrics as OpenMetrics text, version 1.0.0, and in Prometheus's text format, version 0.0.4.

use std::fmt;
use std::ptr;
use std::time::Duration;

use super::{Metric, MetricKind, MetricValue, Metrics, Sample};
use crate::collections::histogram;

/// The upper bounds of the histograms, in seconds, in the notation of OpenMetrics.
const BOUNDS: [&str; histogram::BOUNDS.len()] = [
    "1e-06", "3e-06", "1e-05", "3e-05", "0.0001", "0.0003", "0.001", "0.003", "0.01", "0.03", "0.1", "0.3",
    "1.0", "3.0", "10.0",
];

impl fmt::Display for Metrics {
    /// Writes OpenMetrics text, including its end mark.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, head)?;
        f.write_str("# EOF\n")
    }
}

struct Prometheus<'a>(&'a Metrics);

impl fmt::Display for Prometheus<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.write(f, prometheus_head)
    }
}

impl Metrics {
    /// Returns the metrics in Prometheus's text format (`text/plain; version=0.0.4`). The series are those of the
    /// OpenMetrics text that `Display` writes. A state set is declared as a gauge.
    ///
    /// ```
    /// let text = wakeful::Metrics::default().prometheus().to_string();
    /// assert!(text.contains("# TYPE wakeful_stalls_total counter\n") && !text.contains("stateset"));
    /// ```
    pub fn prometheus(&self) -> impl fmt::Display + '_ {
        Prometheus(self)
    }

    fn write(
        &self,
        f: &mut fmt::Formatter<'_>,
        head: fn(&mut fmt::Formatter<'_>, &Metric) -> fmt::Result,
    ) -> fmt::Result {
        let mut written: fmt::Result = Ok(());
        let mut last: Option<&'static Metric> = None;
        self.for_each(|sample| {
            if written.is_ok() && !last.is_some_and(|last| ptr::eq(last, sample.metric)) {
                written = head(f, sample.metric);
            }
            last = Some(sample.metric);
            if written.is_ok() {
                written = lines(f, sample);
            }
        });
        written
    }
}

/// Writes the lines above the samples of a metric.
fn head(f: &mut fmt::Formatter<'_>, metric: &Metric) -> fmt::Result {
    let Metric { name, help, unit, kind } = metric;
    let kind = match kind {
        MetricKind::Counter => "counter",
        MetricKind::Gauge => "gauge",
        MetricKind::Histogram => "histogram",
        MetricKind::StateSet => "stateset",
    };
    writeln!(f, "# TYPE {name} {kind}")?;
    if let Some(unit) = unit {
        writeln!(f, "# UNIT {name} {unit}")?;
    }
    writeln!(f, "# HELP {name} {help}")
}

/// Prometheus's format has no units and no state sets, and declares a counter with its suffix.
fn prometheus_head(f: &mut fmt::Formatter<'_>, metric: &Metric) -> fmt::Result {
    let Metric { name, help, kind, .. } = metric;
    let (suffix, kind) = match kind {
        MetricKind::Counter => ("_total", "counter"),
        MetricKind::Gauge | MetricKind::StateSet => ("", "gauge"),
        MetricKind::Histogram => ("", "histogram"),
    };
    writeln!(f, "# HELP {name}{suffix} {help}\n# TYPE {name}{suffix} {kind}")
}

/// Writes the lines of one sample.
fn lines(f: &mut fmt::Formatter<'_>, sample: &Sample<'_>) -> fmt::Result {
    let suffix = if sample.metric.kind == MetricKind::Counter { "_total" } else { "" };
    match sample.value {
        MetricValue::Count(count) => {
            series(f, sample, suffix, None)?;
            writeln!(f, " {count}")
        }
        MetricValue::Span(span) => {
            series(f, sample, suffix, None)?;
            writeln!(f, " {}", Seconds(span))
        }
        MetricValue::Spans { buckets, count, sum } => {
            for (bound, (_, count)) in BOUNDS.iter().zip(buckets) {
                series(f, sample, "_bucket", Some(bound))?;
                writeln!(f, " {count}")?;
            }
            series(f, sample, "_bucket", Some("+Inf"))?;
            writeln!(f, " {count}")?;
            series(f, sample, "_count", None)?;
            writeln!(f, " {count}")?;
            series(f, sample, "_sum", None)?;
            writeln!(f, " {}", Seconds(sum))
        }
    }
}

/// Writes the name and the labels of a line.
fn series(f: &mut fmt::Formatter<'_>, sample: &Sample<'_>, suffix: &str, bound: Option<&str>) -> fmt::Result {
    write!(f, "{}{suffix}", sample.metric.name)?;
    let mut before = '{';
    for (name, value) in sample.labels.iter().copied().chain(bound.map(|bound| ("le", bound))) {
        write!(f, "{before}{name}=\"{}\"", Escaped(value))?;
        before = ',';
    }
    if before == ',' { f.write_str("}") } else { Ok(()) }
}

/// A label value, escaped so that it can stand between quotation marks.
struct Escaped<'a>(&'a str);

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.split_inclusive(['\\', '"', '\n']).try_for_each(|piece| {
            let escape = match piece.chars().next_back() {
                Some('\\') => r"\\",
                Some('"') => "\\\"",
                Some('\n') => r"\n",
                _ => return f.write_str(piece),
            };
            f.write_str(&piece[..piece.len() - 1])?;
            f.write_str(escape)
        })
    }
}

/// A span that is written in seconds with nine decimals.
struct Seconds(Duration);

impl fmt::Display for Seconds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:09}", self.0.as_secs(), self.0.subsec_nanos())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_written_bound_parses_back_to_its_duration() {
        for (text, bound) in BOUNDS.iter().zip(histogram::BOUNDS) {
            assert_eq!(Duration::from_secs_f64(text.parse().unwrap()), bound);
        }
    }

    #[test]
    fn backslashes_quotes_and_line_breaks_in_a_label_are_escaped() {
        assert_eq!(Escaped("a\"b\\c\nd\"").to_string(), r#"a\"b\\c\nd\""#);
        assert_eq!(Escaped("").to_string(), "");
    }

    #[test]
    fn a_span_is_written_in_seconds_with_nine_decimals() {
        assert_eq!(Seconds(Duration::new(3, 7)).to_string(), "3.000000007");
    }
}
