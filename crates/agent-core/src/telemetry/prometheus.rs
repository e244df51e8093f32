//! The Prometheus text format: counters since startup, and quantiles over the last minute.

use std::fmt::{Display, Write as _};

use corediscover_host::process;

use super::Metrics;

/// Consul's quantiles.
const QUANTILES: [f64; 3] = [0.5, 0.9, 0.99];

/// The output so far, and the name of the current metric.
#[derive(Default)]
struct Page {
    text: String,
    metric: String,
}

impl Page {
    /// Writes a metric's `HELP` and `TYPE` lines, unless it is already the current metric.
    fn begin(&mut self, name: &str, kind: &str, help: &str) {
        if self.metric != name {
            name.clone_into(&mut self.metric);
            self.put(format_args!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
        }
    }

    fn value(&mut self, ending: &str, labels: &[(&str, String)], value: impl Display) {
        let pairs = labels.iter().map(|(name, value)| format!("{name}=\"{}\"", escaped(value)));
        let pairs = pairs.collect::<Vec<_>>().join(",");
        let labels = if pairs.is_empty() { pairs } else { format!("{{{pairs}}}") };
        let name = self.metric.clone();
        self.put(format_args!("{name}{ending}{labels} {value}\n"));
    }

    fn put(&mut self, text: std::fmt::Arguments<'_>) {
        self.text.write_fmt(text).expect("writing to a String cannot fail");
    }
}

fn escaped(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

/// Replaces the characters that Prometheus does not allow in a name.
pub(super) fn allowed(name: &str) -> String {
    let letter = |letter: char| if letter.is_ascii_alphanumeric() || letter == ':' { letter } else { '_' };
    name.chars().map(letter).collect()
}

impl Metrics {
    /// The response body for `GET /v1/agent/metrics?format=prometheus`.
    pub fn prometheus(&self) -> String {
        let mut page = Page::default();
        let labels =
            |name: &str, own: &[(&'static str, String)]| super::labels(name, own).collect::<Vec<_>>();
        for gauge in &self.gauges {
            let Some(name) = self.gauge_name(gauge.name, false) else { continue };
            page.begin(&allowed(&name), "gauge", gauge.help);
            page.value("", &labels(gauge.name, &gauge.labels), gauge.value);
        }
        for counter in &self.counters {
            let Some(name) = self.name(counter.name) else { continue };
            page.begin(&allowed(&name), "counter", counter.help);
            page.value("", &labels(counter.name, &[]), counter.all);
        }
        for timer in &self.timers {
            let Some(name) = self.name(timer.name) else { continue };
            page.begin(&allowed(&name), "summary", timer.help);
            let labels = labels(timer.name, &timer.labels);
            for share in QUANTILES {
                let mut labels = labels.clone();
                labels.push(("quantile", share.to_string()));
                page.value("", &labels, timer.recent.quantile(share).unwrap_or(f64::NAN));
            }
            page.value("_sum", &labels, timer.all.sum());
            page.value("_count", &labels, timer.all.count());
        }
        add_process(&mut page);
        page.text
    }
}

/// Adds the standard process metrics that every Prometheus client library exports.
fn add_process(page: &mut Page) {
    let (open, most) = process::open_files();
    page.begin("process_cpu_seconds_total", "counter", "CPU time used by the agent.");
    page.value("", &[], process::processor_time().as_secs_f64());
    page.begin("process_resident_memory_bytes", "gauge", "Resident memory of the agent.");
    page.value("", &[], process::memory().resident);
    page.begin("process_open_fds", "gauge", "Open files and sockets.");
    page.value("", &[], open);
    page.begin("process_max_fds", "gauge", "Maximum number of open files and sockets.");
    page.value("", &[], most);
}

#[cfg(test)]
mod tests {
    use super::{Page, allowed};

    #[test]
    fn sanitizes_names_and_escapes_label_values() {
        assert_eq!(allowed("consul.prepared-query.apply"), "consul_prepared_query_apply");
        let mut page = Page::default();
        for path in ["a\"b", "c\\d"] {
            page.begin("m", "gauge", "Help.");
            page.value("_sum", &[("path", path.to_owned())], 0.5);
        }
        let wanted =
            "# HELP m Help.\n# TYPE m gauge\nm_sum{path=\"a\\\"b\"} 0.5\nm_sum{path=\"c\\\\d\"} 0.5\n";
        assert_eq!(page.text, wanted);
    }
}
