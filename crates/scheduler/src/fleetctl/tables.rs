//! Formats the tables of fleetctl 1.0, with the same columns, headings and tabs.

use corediscover_base::metadata::Metadata;
use serde::Serialize;

/// Number of digits of a machine-id and of a hash that are shown without `--full`.
const ID_SHOWN: usize = 8;
const HASH_SHOWN: usize = 7;
/// Distance between tab stops. fleetctl aligns its columns with tabs.
const TAB_WIDTH: usize = 8;
/// Shown for an empty cell.
const NOTHING: &str = "-";

/// Identifies a machine in a table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Place {
    /// Its name, as the user wrote it.
    pub name: String,
    pub id: String,
    pub ip: String,
}

/// A row of `list-machines`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct MachineRow {
    #[serde(flatten)]
    pub place: Place,
    pub hostname: String,
    pub metadata: Metadata,
}

/// A row of `list-units`: a unit that systemd has loaded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct UnitRow {
    pub unit: String,
    pub machine: Place,
    /// systemd's `LoadState`.
    pub load: String,
    /// systemd's `ActiveState`.
    pub active: String,
    /// systemd's `SubState`.
    pub sub: String,
    /// SHA-1 of the unit's options.
    pub hash: String,
    /// The host name of its machine.
    pub hostname: String,
}

/// A row of `list-unit-files`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct UnitFileRow {
    pub unit: String,
    /// SHA-1 of the unit's options.
    pub hash: String,
    /// Its requested state: `inactive`, `loaded` or `launched`.
    pub dstate: String,
    /// Its current state; `None` for a global unit.
    pub state: Option<String>,
    /// Its machine; `None` if it is only submitted.
    pub target: Option<Place>,
    /// Whether it runs on all machines.
    pub global: bool,
    /// The unit's `Description=`, which only the table shows.
    #[serde(skip)]
    pub description: String,
}

/// Options for the output.
#[derive(Debug, Clone, Default)]
pub struct View {
    /// Show ids and hashes in full.
    pub full: bool,
    /// Omit the column headings.
    pub no_legend: bool,
    /// The columns to show; empty for the default.
    pub fields: Vec<String>,
}

/// The table has no such column.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("there is no column `{field}`: choose from {known}")]
pub struct NoColumn {
    field: String,
    known: String,
}

/// A column: its name, and the function that formats its cell.
type Column<Row> = (&'static str, fn(&Row, &View) -> String);

/// The table of `list-machines`.
///
/// # Errors
/// When a requested column does not exist.
pub fn machines(rows: &[MachineRow], view: &View) -> Result<String, NoColumn> {
    let columns: [Column<MachineRow>; 4] = [
        ("machine", |row, view| short_id(&row.place.id, view)),
        ("ip", |row, _| text(&row.place.ip)),
        ("metadata", |row, _| {
            let pairs: Vec<String> =
                row.metadata.iter().map(|(key, value)| format!("{key}={value}")).collect();
            text(&pairs.join(","))
        }),
        ("hostname", |row, _| text(&row.hostname)),
    ];
    table(rows, &columns, 3, view)
}

/// The table of `list-units`.
///
/// # Errors
/// When a requested column does not exist.
pub fn units(rows: &[UnitRow], view: &View) -> Result<String, NoColumn> {
    let columns: [Column<UnitRow>; 7] = [
        ("unit", |row, _| row.unit.clone()),
        ("machine", |row, view| place(&row.machine, view)),
        ("active", |row, _| text(&row.active)),
        ("sub", |row, _| text(&row.sub)),
        ("load", |row, _| text(&row.load)),
        ("hash", |row, view| short_hash(&row.hash, view)),
        ("hostname", |row, _| text(&row.hostname)),
    ];
    table(rows, &columns, 4, view)
}

/// The table of `list-unit-files`.
///
/// # Errors
/// When a requested column does not exist.
pub fn unit_files(rows: &[UnitFileRow], view: &View) -> Result<String, NoColumn> {
    let columns: [Column<UnitFileRow>; 8] = [
        ("unit", |row, _| row.unit.clone()),
        ("hash", |row, view| short_hash(&row.hash, view)),
        ("dstate", |row, _| row.dstate.clone()),
        ("state", |row, _| text(row.state.as_deref().unwrap_or_default())),
        ("target", |row, view| target_cell(row, view)),
        ("global", |row, _| row.global.to_string()),
        ("desc", |row, _| text(&row.description.replace(char::is_control, " "))),
        ("tmachine", |row, view| target_cell(row, view)),
    ];
    table(rows, &columns, 5, view)
}

fn target_cell(row: &UnitFileRow, view: &View) -> String {
    match &row.target {
        _ if row.global => "global".to_owned(),
        Some(target) => place(target, view),
        None => NOTHING.to_owned(),
    }
}

/// Formats a machine as fleetctl does: `148a18ff.../10.10.1.1`.
pub fn place(place: &Place, view: &View) -> String {
    format!("{}/{}", short_id(&place.id, view), place.ip)
}

fn short_id(id: &str, view: &View) -> String {
    match id.get(..ID_SHOWN) {
        Some(short) if !view.full => format!("{short}..."),
        _ => text(id),
    }
}

fn short_hash(hash: &str, view: &View) -> String {
    text(if view.full { hash } else { hash.get(..HASH_SHOWN).unwrap_or(hash) })
}

fn text(text: &str) -> String {
    if text.is_empty() { NOTHING.to_owned() } else { text.to_owned() }
}

/// Formats the requested columns. By default, the first `usual` columns are shown.
fn table<Row>(rows: &[Row], columns: &[Column<Row>], usual: usize, view: &View) -> Result<String, NoColumn> {
    let chosen: Vec<&Column<Row>> = if view.fields.is_empty() {
        columns.iter().take(usual).collect()
    } else {
        let find = |field: &String| {
            columns.iter().find(|(name, _)| name == field).ok_or_else(|| NoColumn {
                field: field.clone(),
                known: columns.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", "),
            })
        };
        view.fields.iter().map(find).collect::<Result<_, _>>()?
    };
    let legend = chosen.iter().map(|(name, _)| name.to_uppercase()).collect();
    let mut lines: Vec<Vec<String>> = if view.no_legend { Vec::new() } else { vec![legend] };
    lines.extend(rows.iter().map(|row| chosen.iter().map(|(_, show)| show(row, view)).collect()));
    Ok(with_tabs(&lines))
}

/// Like Go's `tabwriter` with one tab as padding: fills every column except the last up to a tab stop.
fn with_tabs(lines: &[Vec<String>]) -> String {
    let columns = lines.first().map_or(0, Vec::len);
    let length = |cell: &String| cell.chars().count();
    let widths: Vec<usize> = (0..columns)
        .map(|column| lines.iter().map(|line| length(&line[column])).max().unwrap_or(0) + 1)
        .map(|width| width.next_multiple_of(TAB_WIDTH))
        .collect();
    let mut text = String::new();
    for line in lines {
        for (column, cell) in line.iter().enumerate() {
            text.push_str(cell);
            if column + 1 < columns {
                let tabs = (widths[column] - length(cell)).div_ceil(TAB_WIDTH);
                text.extend(std::iter::repeat_n('\t', tabs));
            }
        }
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use corediscover_base::metadata::parse_pairs;

    use super::{MachineRow, Metadata, Place, UnitFileRow, UnitRow, View, machines, unit_files, units};

    fn at(id: &str, ip: &str) -> Place {
        Place { name: ip.to_owned(), id: id.repeat(8), ip: ip.to_owned() }
    }

    fn unit(name: &str, active: &str, sub: &str) -> UnitRow {
        UnitRow {
            unit: name.to_owned(),
            machine: at("148a18ff", "10.10.1.1"),
            load: "loaded".to_owned(),
            active: active.to_owned(),
            sub: sub.to_owned(),
            hash: "0123456789".to_owned(),
            hostname: "a".to_owned(),
        }
    }

    #[test]
    fn machines_are_listed_as_fleetctl_does() {
        let rows = [
            MachineRow {
                place: at("148a18ff", "10.10.1.1"),
                hostname: "a".into(),
                metadata: parse_pairs("role=web,disk=ssd").unwrap(),
            },
            MachineRow {
                place: at("491586a6", "10.10.1.100"),
                hostname: String::new(),
                metadata: Metadata::new(),
            },
        ];
        assert_eq!(
            machines(&rows, &View::default()).unwrap(),
            "MACHINE\t\tIP\t\tMETADATA\n148a18ff...\t10.10.1.1\tdisk=ssd,role=web\n491586a6...\t10.10.1.100\t-\n"
        );
        let view = View { full: true, no_legend: true, fields: vec!["machine".into(), "hostname".into()] };
        assert_eq!(machines(&rows[..1], &view).unwrap(), format!("{}\ta\n", "148a18ff".repeat(8)));
        let view = View { fields: vec!["size".into()], ..View::default() };
        assert_eq!(
            machines(&rows, &view).unwrap_err().to_string(),
            "there is no column `size`: choose from machine, ip, metadata, hostname"
        );
    }

    #[test]
    fn units_are_listed_as_fleetctl_does() {
        let rows = [unit("hello.service", "active", "running"), unit("subgun-http@1.service", "failed", "")];
        assert_eq!(
            units(&rows, &View::default()).unwrap(),
            "UNIT\t\t\tMACHINE\t\t\tACTIVE\tSUB\n\
             hello.service\t\t148a18ff.../10.10.1.1\tactive\trunning\n\
             subgun-http@1.service\t148a18ff.../10.10.1.1\tfailed\t-\n"
        );
        assert_eq!(units(&[], &View::default()).unwrap(), "UNIT\tMACHINE\tACTIVE\tSUB\n");
    }

    #[test]
    fn unit_files_are_listed_as_fleetctl_does() {
        let row = |unit: &str, state: Option<&str>, target, global| UnitFileRow {
            unit: unit.to_owned(),
            hash: "d4c61bf0123".to_owned(),
            dstate: "launched".to_owned(),
            state: state.map(str::to_owned),
            target,
            global,
            description: String::new(),
        };
        let rows = [
            row("a.service", Some("launched"), Some(at("85c0c595", "172.17.8.102")), false),
            row("g.service", None, None, true),
            row("s.service", Some("inactive"), None, false),
        ];
        assert_eq!(
            unit_files(&rows, &View::default()).unwrap(),
            "UNIT\t\tHASH\tDSTATE\t\tSTATE\t\tTARGET\n\
             a.service\td4c61bf\tlaunched\tlaunched\t85c0c595.../172.17.8.102\n\
             g.service\td4c61bf\tlaunched\t-\t\tglobal\n\
             s.service\td4c61bf\tlaunched\tinactive\t-\n"
        );
    }
}
