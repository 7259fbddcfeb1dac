//! Writes Prometheus' text format.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};

pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

#[derive(Clone, Copy)]
pub enum MetricType {
    Counter,
    Gauge,
    Histogram,
}

/// The labels of a series, escaped and in the order in which they were added.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Labels(String);

pub fn labels(pairs: &[(&str, &str)]) -> Labels {
    Labels::default().with(pairs)
}

impl Labels {
    pub fn with(&self, pairs: &[(&str, &str)]) -> Labels {
        let mut all = self.clone();
        for (name, value) in pairs {
            let value = value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
            all = all.and(&Labels(format!("{name}=\"{value}\"")));
        }
        all
    }

    pub fn and(mut self, more: &Labels) -> Labels {
        if !self.0.is_empty() && !more.0.is_empty() {
            self.0.push(',');
        }
        self.0.push_str(&more.0);
        self
    }
}

/// Families of metrics. A sample belongs to the family that was begun last.
#[derive(Default)]
pub struct Page {
    text: String,
    family: String,
}

impl Page {
    pub fn family(&mut self, name: &str, kind: MetricType, help: &str) -> &mut Page {
        if !help.is_empty() {
            let _ = writeln!(self.text, "# HELP {name} {help}");
        }
        let kind = match kind {
            MetricType::Counter => "counter",
            MetricType::Gauge => "gauge",
            MetricType::Histogram => "histogram",
        };
        let _ = writeln!(self.text, "# TYPE {name} {kind}");
        name.clone_into(&mut self.family);
        self
    }

    pub fn gauge(&mut self, name: &str, help: &str) -> &mut Page {
        self.family(name, MetricType::Gauge, help)
    }

    pub fn counter(&mut self, name: &str, help: &str) -> &mut Page {
        self.family(name, MetricType::Counter, help)
    }

    pub fn histogram(&mut self, name: &str, help: &str) -> &mut Page {
        self.family(name, MetricType::Histogram, help)
    }

    pub fn sample(&mut self, pairs: &[(&str, &str)], value: impl Display) {
        self.series(&labels(pairs), value);
    }

    pub fn flag(&mut self, pairs: &[(&str, &str)], is_so: bool) {
        self.sample(pairs, u8::from(is_so));
    }

    pub fn series(&mut self, labels: &Labels, value: impl Display) {
        self.line("", labels, &value);
    }

    /// One series of a histogram. `counts` has the values of each bucket alone, and then those above all bounds.
    pub fn buckets(&mut self, labels: &Labels, bounds: &[f64], counts: &[u64], sum: f64) {
        let mut total = 0;
        for (bound, count) in bounds.iter().map(f64::to_string).chain(["+Inf".into()]).zip(counts) {
            total += count;
            self.line("_bucket", &labels.with(&[("le", &bound)]), &total);
        }
        self.line("_sum", labels, &sum);
        self.line("_count", labels, &total);
    }

    fn line(&mut self, suffix: &str, Labels(labels): &Labels, value: &dyn Display) {
        let name = &self.family;
        if labels.is_empty() {
            let _ = writeln!(self.text, "{name}{suffix} {value}");
        } else {
            let _ = writeln!(self.text, "{name}{suffix}{{{labels}}} {value}");
        }
    }

    pub fn into_text(self) -> String {
        self.text
    }
}

/// Takes samples in any order, and writes them by family. Names that end with `_total` are counters.
#[derive(Default)]
pub struct Samples(BTreeMap<String, Page>);

impl Samples {
    pub fn add(&mut self, name: &str, labels: &Labels, value: impl Display) {
        let page = self.0.entry(name.into()).or_default();
        if page.family.is_empty() {
            page.family(name, if name.ends_with("_total") { MetricType::Counter } else { MetricType::Gauge }, "");
        }
        page.series(labels, value);
    }

    pub fn into_text(self) -> String {
        self.0.into_values().map(Page::into_text).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_of_an_object_stays_inside_its_label() {
        let mut page = Page::default();
        page.gauge("seats", "Seats.").sample(&[("level", "a\"} 1\n\\"), ("b", "")], 2);
        assert_eq!(page.into_text().lines().last(), Some(r#"seats{level="a\"} 1\n\\",b=""} 2"#));
    }

    #[test]
    fn buckets_add_up() {
        let mut page = Page::default();
        page.histogram("t", "").buckets(&labels(&[]), &[0.5], &[1, 2], 4.5);
        let expected = "# TYPE t histogram\nt_bucket{le=\"0.5\"} 1\nt_bucket{le=\"+Inf\"} 3\nt_sum 4.5\nt_count 3\n";
        assert_eq!(page.into_text(), expected);
    }
}
