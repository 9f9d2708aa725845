//! Parses OpenMetrics text as strictly as a collector does. A format error panics and shows the line.
#![allow(clippy::float_cmp, reason = "counts are whole numbers")]

use std::collections::{BTreeMap, BTreeSet};

/// A metric and its samples.
#[derive(Debug)]
pub struct Family {
    pub name: String,
    pub kind: String,
    pub samples: Vec<Line>,
}

/// A sample: one line of the text.
#[derive(Debug)]
pub struct Line {
    /// The metric's name with the suffix of its kind, such as `_total`.
    pub name: String,
    pub labels: BTreeMap<String, String>,
    pub value: f64,
}

/// All metrics of one exposition.
#[derive(Debug)]
pub struct Exposed(pub Vec<Family>);

impl Exposed {
    pub fn read(text: &str) -> Self {
        let body = text.strip_suffix("# EOF\n").expect("the text must end with # EOF");
        assert!(!body.contains("# EOF"), "there is text after # EOF");
        let mut families: Vec<Family> = Vec::new();
        for line in body.lines() {
            if let Some(rest) = line.strip_prefix("# TYPE ") {
                let (name, kind) = rest.split_once(' ').expect(line);
                assert!(families.iter().all(|family| family.name != name), "duplicate: {line}");
                assert!(["counter", "gauge", "histogram", "stateset"].contains(&kind), "{line}");
                families.push(Family { name: name.into(), kind: kind.into(), samples: Vec::new() });
                continue;
            }
            let family = families.last_mut().expect("a # TYPE line must come first");
            if let Some(rest) = line.strip_prefix("# UNIT ") {
                let (name, unit) = rest.split_once(' ').expect(line);
                assert!(name == family.name && name.ends_with(&format!("_{unit}")), "{line}");
            } else if let Some(rest) = line.strip_prefix("# HELP ") {
                let (name, help) = rest.split_once(' ').expect(line);
                assert!(name == family.name && !help.is_empty(), "{line}");
            } else {
                family.samples.push(Line::read(line, &family.name, &family.kind));
            }
        }
        let exposed = Self(families);
        exposed.check();
        exposed
    }

    /// Checks that no series occurs twice, and that the counts of each histogram are consistent.
    fn check(&self) {
        let mut series = BTreeSet::new();
        for family in &self.0 {
            assert!(!family.samples.is_empty(), "{} has no samples", family.name);
            for line in &family.samples {
                assert!(series.insert((line.name.clone(), line.labels.clone())), "duplicate: {line:?}");
            }
            if family.kind == "histogram" {
                let (mut last, mut buckets) = (0.0, 0);
                for line in &family.samples {
                    if line.name.ends_with("_bucket") {
                        assert!(line.value >= last, "buckets must be cumulative: {line:?}");
                        (last, buckets) = (line.value, buckets + 1);
                    } else if line.name.ends_with("_count") {
                        assert_eq!(line.value, last, "the last bucket must equal the count: {line:?}");
                        (last, buckets) = (0.0, 0);
                    }
                }
                assert_eq!(buckets, 0, "a histogram has no count");
            }
        }
    }

    /// Returns all series, without their values.
    pub fn series(&self) -> BTreeSet<(String, BTreeMap<String, String>)> {
        let lines = self.0.iter().flat_map(|family| &family.samples);
        lines.map(|line| (line.name.clone(), line.labels.clone())).collect()
    }

    /// Returns the value of the series with this name and at least these labels. Panics unless there is
    /// exactly one.
    pub fn value(&self, name: &str, labels: &[(&str, &str)]) -> f64 {
        let fits = |line: &&Line| {
            line.name == name
                && labels
                    .iter()
                    .all(|(label, value)| line.labels.get(*label).is_some_and(|there| there == value))
        };
        let found: Vec<_> =
            self.0.iter().flat_map(|family| &family.samples).filter(fits).map(|line| line.value).collect();
        assert_eq!(found.len(), 1, "{name} {labels:?}");
        found[0]
    }
}

impl Line {
    fn read(line: &str, family: &str, kind: &str) -> Self {
        let (series, value) = line.rsplit_once(' ').expect(line);
        let (name, mut rest) = series.split_at(series.find('{').unwrap_or(series.len()));
        let mut labels = BTreeMap::new();
        if !rest.is_empty() {
            rest = rest.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')).expect(line);
            while !rest.is_empty() {
                let (label, after) = rest.split_once("=\"").expect(line);
                let (value, after) = quoted(after);
                assert!(labels.insert(label.to_owned(), value).is_none(), "{line}");
                rest = after.strip_prefix(',').unwrap_or(after);
            }
        }
        let suffix = name.strip_prefix(family).unwrap_or_else(|| panic!("{line}: not part of {family}"));
        let suffixes: &[&str] = match kind {
            "counter" => &["_total"],
            "histogram" => &["_bucket", "_count", "_sum"],
            _ => &[""],
        };
        assert!(suffixes.contains(&suffix), "{line}");
        assert_eq!(kind == "stateset", labels.contains_key(family), "{line}");
        assert_eq!(suffix == "_bucket", labels.contains_key("le"), "{line}");
        let value: f64 = value.parse().expect(line);
        assert!(value >= 0.0, "{line}");
        Self { name: name.into(), labels, value }
    }
}

/// Returns the label value before the closing quote, and the text after that quote.
fn quoted(text: &str) -> (String, &str) {
    let mut value = String::new();
    let mut chars = text.char_indices();
    while let Some((at, char)) = chars.next() {
        match char {
            '"' => return (value, &text[at + 1..]),
            '\\' => match chars.next() {
                Some((_, 'n')) => value.push('\n'),
                Some((_, escaped @ ('\\' | '"'))) => value.push(escaped),
                other => panic!("unknown escape: {other:?}"),
            },
            plain => value.push(plain),
        }
    }
    panic!("the label value has no closing quote: {text}");
}
