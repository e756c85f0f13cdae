// SPDX-License-Identifier: Apache-2.0
//! Writes series in the text formats of Prometheus and OpenMetrics. Must not depend on what the series mean.
use std::fmt::{Display, Write as _};
use std::io::Write as _;
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use odradek_replication_tasks::metrics::HistogramCounts;

/// The format of a scrape. The samples are the same in both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// Prometheus' text format 0.0.4.
    Prometheus,
    /// OpenMetrics 1.0.0.
    OpenMetrics,
}

/// Names and values of labels.
pub(super) type Labels<'a> = [(&'static str, &'a str)];

/// The text of a scrape.
#[derive(Debug)]
pub(super) struct Exposition {
    format: Format,
    text: String,
}

/// The series with one name. The formats require that they follow each other, which the borrow enforces.
pub(super) struct Family<'a> {
    text: &'a mut String,
    name: &'a str,
}

impl Exposition {
    pub(super) fn new(format: Format) -> Self {
        // The size for a broker with few topics.
        Self { format, text: String::with_capacity(64 << 10) }
    }

    pub(super) fn gauge<'a>(&'a mut self, name: &'a str, help: &str) -> Family<'a> {
        self.family(name, name, "gauge", help)
    }

    /// `name` ends with `_total`.
    pub(super) fn counter<'a>(&'a mut self, name: &'a str, help: &str) -> Family<'a> {
        let stem = name.strip_suffix("_total").expect("the name of a counter ends with _total");
        let described = if self.format == Format::OpenMetrics { stem } else { name };
        self.family(name, described, "counter", help)
    }

    /// For [`Family::histogram`].
    pub(super) fn histogram<'a>(&'a mut self, name: &'a str, help: &str) -> Family<'a> {
        self.family(name, name, "histogram", help)
    }

    fn family<'a>(&'a mut self, name: &'a str, described: &str, kind: &str, help: &str) -> Family<'a> {
        self.text.extend(["# HELP ", described, " ", help, "\n# TYPE ", described, " ", kind, "\n"]);
        Family { text: &mut self.text, name }
    }

    pub(super) fn finish(mut self) -> String {
        if self.format == Format::OpenMetrics {
            self.text.push_str("# EOF\n");
        }
        self.text
    }
}

impl Family<'_> {
    /// The series without labels.
    pub(super) fn value(&mut self, value: impl Display) {
        self.series(&[], value);
    }

    pub(super) fn series(&mut self, labels: &Labels<'_>, value: impl Display) {
        self.line("", labels, &value);
    }

    /// The series of a histogram, in multiples of `unit`.
    pub(super) fn histogram(&mut self, labels: &Labels<'_>, counts: &HistogramCounts, unit: Duration) {
        let in_units = |duration: Duration| duration.as_nanos() as f64 / unit.as_nanos() as f64;
        // `Debug` writes 1.0, as OpenMetrics requires. Small numbers would get an exponent.
        let text = |bound: f64| if bound < 1.0 { bound.to_string() } else { format!("{bound:?}") };
        let bounds = counts.cumulative().map(|(bound, count)| (text(in_units(bound)), count));
        for (bound, count) in bounds.chain([("+Inf".to_owned(), counts.count())]) {
            self.line("_bucket", &[labels, &[("le", &bound)]].concat(), &count);
        }
        self.line("_sum", labels, &in_units(counts.sum()));
        self.line("_count", labels, &counts.count());
    }

    fn line(&mut self, suffix: &str, labels: &Labels<'_>, value: &dyn Display) {
        self.text.push_str(self.name);
        self.text.push_str(suffix);
        for (at, (name, value)) in labels.iter().enumerate() {
            self.text.push(if at == 0 { '{' } else { ',' });
            self.text.push_str(name);
            self.text.push_str("=\"");
            push_escaped(self.text, value);
            self.text.push('"');
        }
        if !labels.is_empty() {
            self.text.push('}');
        }
        writeln!(self.text, " {value}").expect("writing to a string succeeds");
    }
}

/// Ids of groups may have any characters.
fn push_escaped(text: &mut String, mut value: &str) {
    while let Some(at) = value.bytes().position(|byte| matches!(byte, b'\\' | b'"' | b'\n')) {
        text.push_str(&value[..at]);
        text.push('\\');
        text.push(if value.as_bytes()[at] == b'\n' { 'n' } else { char::from(value.as_bytes()[at]) });
        value = &value[at + 1..];
    }
    text.push_str(value);
}

/// Compresses the text of a scrape. The fastest level already saves nine tenths.
pub(crate) fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::with_capacity(text.len() / 8), Compression::fast());
    encoder.write_all(text.as_bytes()).and_then(|()| encoder.finish()).expect("writing to memory succeeds")
}

#[cfg(test)]
mod tests {
    use odradek_replication_tasks::metrics::Histogram;

    use super::*;

    #[test]
    fn the_formats_differ_in_the_description_of_counters_and_in_the_last_line() {
        let written = |format| {
            let mut text = Exposition::new(format);
            text.counter("a_total", "Help").value(3);
            text.finish()
        };
        assert_eq!(written(Format::Prometheus), "# HELP a_total Help\n# TYPE a_total counter\na_total 3\n");
        assert_eq!(written(Format::OpenMetrics), "# HELP a Help\n# TYPE a counter\na_total 3\n# EOF\n");
    }

    #[test]
    fn values_of_labels_are_escaped() {
        let mut text = Exposition::new(Format::Prometheus);
        text.gauge("a", "Help").series(&[("group", "ä\"} 1\nb\\"), ("topic", "t")], 0.5);
        assert_eq!(text.finish().lines().skip(2).collect::<Vec<_>>(), [r#"a{group="ä\"} 1\nb\\",topic="t"} 0.5"#]);
    }

    #[test]
    fn buckets_are_cumulative_and_end_with_infinity() {
        let histogram = Histogram::default();
        histogram.observe(Duration::from_millis(500));
        histogram.observe(Duration::from_mins(1));
        let mut text = Exposition::new(Format::OpenMetrics);
        text.histogram("a", "Help").histogram(&[("b", "c")], &histogram.counts(), Duration::from_secs(1));
        let text = text.finish();
        let buckets = [("0.000025", 0), ("0.25", 0), ("0.5", 1), ("30.0", 1), ("+Inf", 2)];
        for (bound, count) in buckets {
            assert!(text.contains(&format!("a_bucket{{b=\"c\",le=\"{bound}\"}} {count}\n")), "{text}");
        }
        assert!(text.ends_with("a_sum{b=\"c\"} 60.5\na_count{b=\"c\"} 2\n# EOF\n"), "{text}");
    }
}
