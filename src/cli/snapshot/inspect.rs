//! `snapshot inspect`: prints a snapshot's metadata and a size breakdown of its content.

use std::collections::BTreeMap;

use corediscover_catalog::schedule::Schedule;
use corediscover_catalog::state::tables::acl::AclAuthMethods;
use corediscover_catalog::state::{Catalog, KvQuery, KvRows, ServerQuery};
use corediscover_snapshot::import::{LeftOut, Report};
use corediscover_snapshot::snapshot_file::{self, Meta, SnapshotFile};
use serde::Serialize;

use super::{only, open};
use crate::cli::migrate::report::left_out;
use crate::cli::output::listed;
use crate::cli::{EXIT_FAILED, EXIT_SUCCESS, Output};

/// Widths of the name and count columns.
const WIDTHS: [usize; 2] = [26, 11];

/// Arguments of `snapshot inspect`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Also break down the KV entries by key prefix.
    #[arg(long)]
    kvdetails: bool,
    /// With --kvdetails: number of slash-separated key segments to group by.
    #[arg(long, default_value_t = 2)]
    kvdepth: usize,
    /// With --kvdetails: only keys that begin with this prefix.
    #[arg(long, default_value = "", hide_default_value = true)]
    kvfilter: String,
    /// Output format: `pretty` or `json`.
    #[arg(long, default_value = "pretty")]
    format: String,
    /// Snapshot file.
    file: Vec<String>,
}

/// Number of rows of one kind, and their total size in bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Stat {
    name: String,
    sum: usize,
    count: usize,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct SnapshotReport<'a> {
    meta: &'a Meta,
    stats: Vec<Stat>,
    #[serde(rename = "StatsKV")]
    keys: Vec<Stat>,
    offset: usize,
    #[serde(rename = "OffsetKV")]
    offset_keys: usize,
    /// Only for Consul's snapshots.
    #[serde(skip_serializing_if = "Option::is_none")]
    left_out: Option<&'a [LeftOut]>,
    /// The names of the scheduler's units.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    units: Vec<&'a String>,
}

pub(super) fn run(args: &Args, output: &mut Output) -> anyhow::Result<u8> {
    let read = only(&args.file).and_then(open).and_then(|bytes| {
        if corediscover_backup::encryption::is_encrypted(&bytes) {
            return Err(
                "Error reading snapshot: it is encrypted; decrypt it with `age --decrypt --identity KEY`"
                    .to_owned(),
            );
        }
        snapshot_file::read(&bytes).map_err(|error| format!("Error reading snapshot: {error}"))
    });
    let text = read.and_then(|file| shown(args, &file));
    match text {
        Ok(text) => {
            output.data(&text)?;
            Ok(EXIT_SUCCESS)
        }
        Err(text) => {
            output.note(&text);
            Ok(EXIT_FAILED)
        }
    }
}

fn shown(args: &Args, file: &SnapshotFile) -> Result<String, String> {
    let keys = if args.kvdetails { by_prefix(&file.catalog, args) } else { Vec::new() };
    let consul = file.consul.as_ref();
    let inspected = SnapshotReport {
        meta: &file.meta,
        stats: consul.map_or_else(|| stats(&file.catalog, file.state.len()), consul_stats),
        offset: consul
            .map_or(file.state.len(), |report| report.records.values().map(|stats| stats.bytes).sum()),
        left_out: consul.map(|report| &report.left_out[..]),
        offset_keys: keys.iter().map(|stat| stat.sum).sum(),
        keys,
        units: file.catalog.table::<Schedule>().units.keys().collect(),
    };
    match args.format.as_str() {
        "pretty" => Ok(pretty(&inspected) + &consul.map_or_default(left_out)),
        "json" => {
            json(&inspected).map_err(|error| format!("Error outputting enhanced snapshot data: {error}"))
        }
        other => Err(format!("Error outputting enhanced snapshot data: Unknown format: {other}")),
    }
}

fn size(row: &impl Serialize) -> usize {
    rmp_serde::to_vec_named(row).map_or(0, |bytes| bytes.len())
}

/// Returns the key and encoded size of each KV entry under `prefix`.
fn keys(catalog: &Catalog, prefix: &str) -> Vec<(String, usize)> {
    let query = ServerQuery::Keys(KvQuery::List { prefix: prefix.to_owned() });
    match catalog.server_query(&query).rows.into_keys() {
        KvRows::Entries(entries) => entries.iter().map(|entry| (entry.key.clone(), size(entry))).collect(),
        KvRows::Keys(_) => Vec::new(),
    }
}

/// Returns the statistics by kind, largest first. `Register` is Consul's name for nodes, services and checks.
fn stats(catalog: &Catalog, total: usize) -> Vec<Stat> {
    let mut registered = Stat { name: "Register".to_owned(), sum: 0, count: 0 };
    for row in catalog.nodes() {
        registered.count += 1 + row.services.len() + row.checks.len();
        registered.sum += size(&row.node);
        registered.sum += row.services.values().map(size).sum::<usize>();
        registered.sum += row.stored_checks().map(|check| size(&check)).sum::<usize>();
    }
    let keys = keys(catalog, "");
    let keys =
        Stat { name: "KVS".to_owned(), sum: keys.iter().map(|(_, size)| size).sum(), count: keys.len() };
    let table = catalog.table::<AclAuthMethods>();
    let stat = |name: &str, sizes: Vec<usize>| Stat {
        name: name.to_owned(),
        sum: sizes.iter().sum(),
        count: sizes.len(),
    };
    let methods = stat("ACLAuthMethod", table.all().map(size).collect());
    let rules = stat("ACLBindingRule", table.rules().map(size).collect());
    let units = stat("Unit", catalog.table::<Schedule>().units.values().map(size).collect());
    let rest = total.saturating_sub(registered.sum + keys.sum + methods.sum + rules.sum + units.sum);
    let rest = Stat { name: "Other".to_owned(), sum: rest, count: 1 };
    let mut all: Vec<Stat> =
        [registered, keys, methods, rules, units, rest].into_iter().filter(|stat| stat.count > 0).collect();
    all.sort_by_key(|stat| std::cmp::Reverse(stat.sum));
    all
}

fn consul_stats(report: &Report) -> Vec<Stat> {
    let all = report.records.iter().map(|(name, stats)| Stat {
        name: name.clone(),
        sum: stats.bytes,
        count: stats.count,
    });
    let mut all: Vec<Stat> = all.collect();
    all.sort_by_key(|stat| std::cmp::Reverse(stat.sum));
    all
}

fn by_prefix(catalog: &Catalog, args: &Args) -> Vec<Stat> {
    let mut found: BTreeMap<String, Stat> = BTreeMap::new();
    for (key, size) in keys(catalog, &args.kvfilter) {
        let name = key.split('/').take(args.kvdepth.max(1)).collect::<Vec<_>>().join("/");
        let stat = found.entry(name.clone()).or_insert(Stat { name, sum: 0, count: 0 });
        stat.sum += size;
        stat.count += 1;
    }
    let mut all: Vec<Stat> = found.into_values().collect();
    all.sort_by_key(|stat| std::cmp::Reverse(stat.sum));
    all
}

fn json(inspected: &SnapshotReport<'_>) -> serde_json::Result<String> {
    let mut bytes = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"   ");
    inspected.serialize(&mut serde_json::Serializer::with_formatter(&mut bytes, formatter))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned() + "\n")
}

fn pretty(inspected: &SnapshotReport<'_>) -> String {
    let Meta { id, size, index, term, version } = inspected.meta;
    let id = listed(id);
    let mut text = format!(
        " ID           {id}\n Size         {size}\n Index        {index}\n Term         {term}\n Version      {version}\n"
    );
    text += &table("Type", &inspected.stats, inspected.offset);
    if !inspected.keys.is_empty() {
        text += &table("Key Name", &inspected.keys, inspected.offset_keys);
    }
    if !inspected.units.is_empty() {
        text += "\nUnits:\n";
        text.extend(inspected.units.iter().map(|name| format!("  {}\n", listed(name))));
    }
    text
}

fn table(title: &str, stats: &[Stat], total: usize) -> String {
    let [name, count] = WIDTHS;
    let line = |first: &str, second: &str, third: &str| format!(" {first:name$}{second:count$}{third}\n");
    let rule = line("----", "----", "----");
    let rows: String = stats
        .iter()
        .map(|stat| line(&listed(&stat.name), &stat.count.to_string(), &bytes(stat.sum)))
        .collect();
    format!("\n{}{rule}{rows}{rule}{}", line(title, "Count", "Size"), line("Total", "", &bytes(total)))
}

/// Formats a size as Consul does: `512B`, `1.5KB`, `3MB`.
fn bytes(size: usize) -> String {
    let units = [(30, "GB"), (20, "MB"), (10, "KB")];
    let Some((shift, unit)) = units.into_iter().find(|(shift, _)| size >> shift > 0) else {
        return format!("{size}B");
    };
    // The size in tenths of the unit, rounded to the nearest.
    let tenths = (size * 10 + (1 << (shift - 1))) >> shift;
    match tenths % 10 {
        0 => format!("{}{unit}", tenths / 10),
        rest => format!("{}.{rest}{unit}", tenths / 10),
    }
}

#[cfg(test)]
mod tests {
    use super::{Stat, bytes, table};

    #[test]
    fn sizes_and_tables_match_consul_format() {
        let sizes = [0, 1023, 1024, 1536, 10 << 20, (3 << 30) + (1 << 29)].map(bytes);
        assert_eq!(sizes, ["0B", "1023B", "1KB", "1.5KB", "10MB", "3.5GB"]);
        let stat = Stat { name: "KVS".to_owned(), sum: 2048, count: 3 };
        assert_eq!(
            table("Type", &[stat], 4096),
            "\n Type                      Count      Size\n ----                      ----       ----\n \
             KVS                       3          2KB\n ----                      ----       ----\n \
             Total                                4KB\n"
        );
    }
}
