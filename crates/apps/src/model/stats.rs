//! The rows of `app stats`, from the output of `docker stats`.

use corediscover_base::size;
use corediscover_catalog::schedule::application::UnitName;
use serde::{Deserialize, Serialize};

use super::summary::{label, table};

/// One line of `docker stats --format '{{json .}}'`. Docker has rounded the values to three or four digits.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Line {
    name: String,
    #[serde(rename = "CPUPerc")]
    cpu: String,
    mem_usage: String,
    mem_perc: String,
    #[serde(rename = "NetIO")]
    network: String,
    #[serde(rename = "BlockIO")]
    block: String,
    #[serde(rename = "PIDs")]
    pids: String,
}

/// The usage of one container. A value is `None` if Docker has not measured it.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct StatsRow {
    /// The label, such as `web-1`.
    pub name: String,
    pub service: String,
    pub replica: Option<u32>,
    pub machine: String,
    pub container: String,
    /// One busy core is 100.
    pub cpu_percent: Option<f64>,
    pub memory_bytes: Option<u64>,
    pub memory_limit_bytes: Option<u64>,
    pub memory_percent: Option<f64>,
    pub network_received_bytes: Option<u64>,
    pub network_sent_bytes: Option<u64>,
    pub block_read_bytes: Option<u64>,
    pub block_written_bytes: Option<u64>,
    pub pids: Option<u64>,
}

/// Parses `1.5MiB`, or `1.5MB` to the base 1000.
fn bytes(text: &str) -> Option<u64> {
    if text.ends_with("iB") {
        return size::parse(text);
    }
    let number = text.trim_end_matches(char::is_alphabetic);
    let thousands =
        ["B", "kB", "MB", "GB", "TB", "PB"].iter().position(|unit| *unit == &text[number.len()..])?;
    // Docker rounds 999.6 to `1e+03`.
    let number: f64 = number.parse().ok()?;
    format!("{:.0}", number * 1000_f64.powi(i32::try_from(thousands).ok()?)).parse().ok()
}

/// Parses `1kB / 2kB`.
fn pair(text: &str) -> [Option<u64>; 2] {
    text.split_once(" / ").map_or([None; 2], |(first, second)| [bytes(first), bytes(second)])
}

fn percent(text: &str) -> Option<f64> {
    text.strip_suffix('%')?.parse().ok()
}

impl StatsRow {
    /// Returns the rows of an application's containers in the output of one machine.
    pub fn parse(application: &str, node: &str, output: &str) -> serde_json::Result<Vec<Self>> {
        let mut rows = Vec::new();
        for line in output.lines() {
            let line: Line = serde_json::from_str(line)?;
            let Some(name) =
                UnitName::of_container(&line.name).filter(|name| name.application == application)
            else {
                continue;
            };
            // Docker prints zeros for a stopped container, and if it cannot read the container's cgroup.
            let [memory_bytes, memory_limit_bytes] = pair(&line.mem_usage);
            let memory_limit_bytes = memory_limit_bytes.filter(|limit| *limit > 0);
            let pids = line.pids.parse().ok().filter(|count| *count > 0);
            let has_cgroup = memory_limit_bytes.or(pids).is_some();
            let [network_received_bytes, network_sent_bytes] = pair(&line.network);
            let [block_read_bytes, block_written_bytes] =
                pair(&line.block).map(|bytes| bytes.filter(|_| has_cgroup));
            rows.push(Self {
                name: label(&name.unit()),
                service: name.service.to_owned(),
                replica: name.replica().map(|(_, number)| number),
                machine: node.to_owned(),
                container: line.name.clone(),
                cpu_percent: percent(&line.cpu).filter(|_| has_cgroup),
                memory_bytes: memory_limit_bytes.and(memory_bytes),
                memory_limit_bytes,
                memory_percent: memory_limit_bytes.and(percent(&line.mem_perc)),
                network_received_bytes,
                network_sent_bytes,
                block_read_bytes,
                block_written_bytes,
                pids,
            });
        }
        Ok(rows)
    }

    pub fn table(rows: &[Self]) -> String {
        let percent = |value: Option<f64>| value.map_or_default(|value| format!("{value:.2}%"));
        let pair = |first: Option<u64>, second: Option<u64>| {
            let both = first.zip(second);
            both.map_or_default(|(first, second)| {
                format!("{} / {}", size::format(first), size::format(second))
            })
        };
        let cells = rows.iter().map(|row| {
            [
                row.name.clone(),
                row.machine.clone(),
                percent(row.cpu_percent),
                pair(row.memory_bytes, row.memory_limit_bytes),
                percent(row.memory_percent),
                pair(row.network_received_bytes, row.network_sent_bytes),
                pair(row.block_read_bytes, row.block_written_bytes),
                row.pids.map_or_default(|count| count.to_string()),
            ]
        });
        table(
            ["REPLICA", "MACHINE", "CPU %", "MEM USAGE / LIMIT", "MEM %", "NET I/O", "BLOCK I/O", "PIDS"],
            cells,
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::StatsRow;

    #[test]
    fn rows_have_numbers_and_only_the_containers_of_the_application() {
        let line = |name: &str, block: &str| {
            json!({"Name": name, "CPUPerc": "150.25%", "MemUsage": "1.5MiB / 2GiB", "MemPerc": "0.07%",
                   "NetIO": "1.23kB / 1e+03MB", "BlockIO": block, "PIDs": "3"})
        };
        let output =
            [line("app.shop.web.v12-2", "--"), line("app.shop2.web.1", "0B / 0B"), line("other", "--")];
        let rows =
            StatsRow::parse("shop", "host-1", &output.map(|line| line.to_string()).join("\n")).unwrap();
        let expected = json!([{
            "name": "web-2", "service": "web", "replica": 2, "machine": "host-1", "container": "app.shop.web.v12-2",
            "cpu_percent": 150.25, "memory_bytes": 1_572_864, "memory_limit_bytes": 2_147_483_648_u64,
            "memory_percent": 0.07, "network_received_bytes": 1230, "network_sent_bytes": 1_000_000_000,
            "block_read_bytes": null, "block_written_bytes": null, "pids": 3,
        }]);
        assert_eq!(serde_json::to_value(&rows).unwrap(), expected);
        assert!(StatsRow::table(&rows).contains("1.5 MiB / 2 GiB"));
    }

    #[test]
    fn container_without_a_cgroup_is_not_shown_as_idle() {
        let line = json!({"Name": "app.shop.db.1", "CPUPerc": "0.00%", "MemUsage": "0B / 0B", "MemPerc": "0.00%",
                          "NetIO": "9.6kB / 0B", "BlockIO": "0B / 0B", "PIDs": "0"});
        let row = StatsRow::parse("shop", "host-1", &line.to_string()).unwrap().remove(0);
        assert_eq!(
            (row.cpu_percent, row.memory_bytes, row.block_read_bytes, row.pids),
            (None, None, None, None)
        );
        assert_eq!(row.network_received_bytes, Some(9600));
    }
}
