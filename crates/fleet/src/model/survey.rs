//! The state of a machine and its units: the script that reads it, and the parser for its output.
//!
//! There is no central store: each submitted unit is a file in `unmanaged::UNITS` on its machine. A unit is *loaded* if systemd has it
//! too, and *launched* if it also starts at boot.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::str::FromStr;

use corediscover_base::text;
use corediscover_base::unit_file::hash;
use corediscover_provision::model::draft::Draft;
use corediscover_provision::model::in_force::flag_in_unit;
use corediscover_provision::model::spec_file;
use corediscover_provision::model::units::AGENT;

use super::probe::{self, Field, Report, property};

/// Prints the state of a machine. It contains no user input, and runs in any POSIX shell, as any user.
pub const SCRIPT: &str = probe::script!("survey.sh");

/// Exit code of [`SCRIPT`] if the user may not read the units.
pub const CLOSED: i32 = 13;

/// The requested state of a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Desired {
    /// Submitted only.
    Inactive,
    /// Known to systemd.
    Loaded,
    /// Started, now and at boot.
    Launched,
}

impl Desired {
    /// fleet's word for the state.
    pub fn word(self) -> &'static str {
        match self {
            Self::Inactive => "inactive",
            Self::Loaded => "loaded",
            Self::Launched => "launched",
        }
    }
}

impl FromStr for Desired {
    type Err = SurveyError;
    fn from_str(text: &str) -> Result<Self, SurveyError> {
        [Self::Inactive, Self::Loaded, Self::Launched]
            .into_iter()
            .find(|desired| desired.word() == text)
            .ok_or_else(|| SurveyError(text.to_owned()))
    }
}

/// A unit on a machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnitRecord {
    pub name: String,
    /// Content of the unit file, as submitted.
    pub text: String,
    /// Its requested state.
    pub desired: Desired,
    /// systemd's `LoadState`.
    pub load: String,
    /// systemd's `ActiveState`.
    pub active: String,
    /// systemd's `SubState`.
    pub sub: String,
}

impl UnitRecord {
    /// `properties` is the output of `systemctl show`.
    fn set_state(&mut self, properties: &str) {
        [self.load, self.active, self.sub] =
            ["LoadState", "ActiveState", "SubState"].map(|name| property(properties, name).to_owned());
    }

    /// fleet's word for the current state.
    pub fn state(&self) -> &'static str {
        match (self.desired, self.active.as_str()) {
            (Desired::Inactive, _) => "inactive",
            (_, "active" | "activating" | "reloading") => "launched",
            _ => "loaded",
        }
    }

    /// The [`hash`] of the unit file.
    pub fn hash(&self) -> String {
        hash(&self.text)
    }
}

/// The state of a machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Survey {
    pub machine_id: String,
    /// The id of the SSH user; 0 is root.
    pub user: u32,
    pub hostname: String,
    /// Its processor architecture, as in uname(1).
    pub architecture: String,
    /// The machine's own address on which the SSH connection arrived.
    pub reached_at: Option<IpAddr>,
    /// Whether systemd is running.
    pub systemd: bool,
    /// Its submitted units, sorted by name.
    pub units: Vec<UnitRecord>,
    /// corediscover's own units, in start order. fleet lists and reads them, but does not schedule or change
    /// them.
    pub own: Vec<UnitRecord>,
    /// Whether the scheduler's executor has run on the machine.
    pub has_scheduler: bool,
    /// The units that the scheduler has installed.
    pub scheduled: Vec<UnitRecord>,
    /// The settings file that the agent's unit names. It takes precedence over the unit's flags.
    pub settings: Draft,
}

impl Survey {
    /// All units that can be listed and read.
    pub fn all_units(&self) -> impl Iterator<Item = &UnitRecord> {
        self.units.iter().chain(&self.own).chain(&self.scheduled)
    }

    /// The name of the machine's agent in its cluster, according to its unit.
    pub fn node_name(&self) -> String {
        let unit = self.all_units().find(|unit| unit.name == AGENT);
        match unit.and_then(|unit| flag_in_unit(&unit.text, "node")) {
            None => self.hostname.clone(),
            Some(name) if name == "%m" => self.machine_id.clone(),
            Some(name) => name,
        }
    }
}

/// The output cannot be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the machine sent an unexpected response: `{0}`")]
pub struct SurveyError(String);

/// Parses the output of [`SCRIPT`]. Unit lengths are in bytes, so each unit is sliced out before it is
/// decoded as UTF-8.
///
/// # Errors
/// If a line cannot be parsed.
pub fn parse(output: impl AsRef<[u8]>) -> Result<Survey, SurveyError> {
    let mut survey = Survey::default();
    let report = Report::parse(output.as_ref());
    if let Some(line) = report.stray_line {
        return Err(SurveyError(line));
    }
    let mut fields = report.fields.iter().peekable();
    while let Some(field) = fields.next() {
        let value = field.text();
        let value = value.trim();
        match field.name {
            "machine-id" => match value.lines().nth(1) {
                None => value.clone_into(&mut survey.machine_id),
                Some(extra) => return Err(SurveyError(extra.to_owned())),
            },
            "user" => survey.user = value.parse().map_err(|_| SurveyError(format!("user {value}")))?,
            "hostname" => value.clone_into(&mut survey.hostname),
            "architecture" => value.clone_into(&mut survey.architecture),
            // From sshd: the client's address and port, then the server's.
            "connection" => {
                let address = value.split(' ').nth(2).and_then(|word| word.split('%').next());
                survey.reached_at = address.and_then(|word| word.parse().ok());
            }
            "systemd" => survey.systemd = true,
            "scheduler" => survey.has_scheduler = true,
            "settings" => {
                // An invalid file is ignored here: the agent reports it and does not start.
                let file = text::decode(field.bytes).ok().and_then(|file| spec_file::read(&file).ok());
                survey.settings = file.unwrap_or_default();
            }
            "states" => {
                let blocks: BTreeMap<&str, &str> =
                    value.split("\n\n").map(|block| (property(block, "Id"), block)).collect();
                for unit in survey.own.iter_mut().chain(&mut survey.scheduled) {
                    unit.set_state(blocks.get(unit.name.as_str()).unwrap_or(&""));
                }
            }
            name => match parse_unit(field, fields.next_if(|next| next.name == "state")) {
                Some(("unit", unit)) => survey.units.push(unit),
                Some(("own", unit)) => survey.own.push(unit),
                Some(("scheduled", unit)) => survey.scheduled.push(unit),
                _ => return Err(SurveyError(format!("{name} {}", field.bytes.len()))),
            },
        }
    }
    if survey.machine_id.is_empty() {
        return Err(SurveyError("machine-id".to_owned()));
    }
    if !report.is_complete {
        return Err(SurveyError("end".to_owned()));
    }
    survey.units.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(survey)
}

/// Parses the fields that the script's `describe` or `list` prints. Returns the unit's kind and the unit.
fn parse_unit<'a>(file: &Field<'a>, state: Option<&Field<'_>>) -> Option<(&'a str, UnitRecord)> {
    let mut words = file.name.split_whitespace();
    let (kind, name, desired) = (words.next()?, words.next()?, words.next()?);
    let mut unit = UnitRecord {
        name: name.to_owned(),
        text: file.text().into_owned(),
        desired: desired.parse().ok()?,
        load: String::new(),
        active: String::new(),
        sub: String::new(),
    };
    unit.set_state(&state.map_or_default(Field::text));
    Some((kind, unit))
}

#[cfg(test)]
mod tests {
    use corediscover_scheduler::unmanaged::{LOADED, SYSTEM, TARGET, UNITS};

    use super::{CLOSED, Desired, IpAddr, SCRIPT, hash, parse};
    use crate::model::probe::output_of;

    #[test]
    fn script_uses_the_same_directories_as_the_constants() {
        assert!(SCRIPT.contains(&format!("cd {UNITS} ")));
        assert_eq!(LOADED.rsplit_once('/').unwrap().0, UNITS.rsplit_once('/').unwrap().0);
        assert!(SCRIPT.contains("../loaded/$unit") && SCRIPT.contains(&format!("exit {CLOSED};")));
        assert!(SCRIPT.contains(&format!("{SYSTEM}/{TARGET}.wants/$unit")));
    }

    #[test]
    fn script_lists_all_corediscover_units() {
        let names =
            SCRIPT.lines().find_map(|line| line.trim().strip_prefix("for unit in ")?.strip_suffix("; do"));
        let names: Vec<String> =
            names.unwrap().split(' ').map(|name| format!("corediscover-{name}.service")).collect();
        assert_eq!(names, corediscover_provision::model::units::KNOWN);
    }

    #[test]
    fn the_scripts_output_is_parsed() {
        let text = "[Service]\nExecStart=/bin/true\nend\n";
        let running = ("state", "LoadState=loaded\nActiveState=active\nSubState=running\n");
        let output = output_of(&[
            ("machine-id", "0123\n"),
            ("user", "1000\n"),
            ("hostname", "host-1\n"),
            ("architecture", "x86_64\n"),
            ("connection", "10.0.0.9 5 10.0.0.1 22"),
            ("systemd", ""),
            (&format!("unit web.service launched  {}", text.len()), text),
            running,
            ("unit a.service inactive 0", ""),
            ("state", "LoadState=not-found\nActiveState=inactive\nSubState=dead\n"),
            ("own corediscover-agent.service launched 0", ""),
            (
                "states",
                "Id=other.service\nActiveState=failed\n\nActiveState=active\nId=corediscover-agent.service\n",
            ),
            ("settings 17", "client: 10.0.0.7\n"),
            ("end", ""),
        ]);
        let survey = parse(&output).unwrap();
        assert_eq!((survey.machine_id.as_str(), survey.user, survey.systemd), ("0123", 1000, true));
        assert_eq!(survey.reached_at.unwrap().to_string(), "10.0.0.1");
        let [a, web] = survey.units.as_slice() else { panic!("two units") };
        assert_eq!((a.text.as_str(), a.state(), a.desired), ("", "inactive", Desired::Inactive));
        assert_eq!((web.text.as_str(), web.state(), web.sub.as_str()), (text, "launched", "running"));
        assert_eq!((survey.own.len(), survey.all_units().count()), (1, 3));
        assert_eq!((survey.own[0].active.as_str(), survey.node_name().as_str()), ("active", "host-1"));
        let mut by_id = survey.clone();
        by_id.own[0].text = "[Service]\nExecStart=/x agent -node %m\n".to_owned();
        assert_eq!(by_id.node_name(), "0123");
        assert_eq!(survey.settings.client, ["10.0.0.7".parse::<IpAddr>().unwrap()]);
        // Invalid UTF-8 does not change the length.
        let odd =
            [b"\n\x1eunit b.service loaded 2\n\xff#\n\x1estate\n".as_slice(), output.as_bytes()].concat();
        assert_eq!(parse(odd).unwrap().units[1].text, "\u{fffd}#");
        let failed = parse(output.replace("=active", "=failed")).unwrap();
        assert_eq!(failed.units[1].state(), "loaded");
    }

    #[test]
    fn unexpected_output_is_an_error() {
        for output in [
            "",
            "hello\n",
            &output_of(&[("machine-id", "a"), ("user", "x"), ("end", "")]),
            &output_of(&[("machine-id", "a"), ("unit b launched 5", "ab")]),
            &output_of(&[("machine-id", "a"), ("unit b gone 0", ""), ("state", ""), ("end", "")]),
            &output_of(&[("machine-id", "a"), ("unit b loaded 0", ""), ("state", "LoadSt")]),
        ] {
            assert!(parse(output).is_err(), "{output}");
        }
    }

    #[test]
    fn comments_do_not_change_the_hash_and_options_do() {
        let unit = "[Unit]\nDescription=a\n\n[Service]\nExecStart=/bin/true\n";
        // `printf '[Unit]\nDescription=a\n\n[Service]\nExecStart=/bin/true\n' | sha1sum`
        assert_eq!(hash(unit), "7ae8b9630f184657efd74aaf009e656accb67d87");
        assert_eq!(hash(&format!("# why\n{unit}\n")), hash(unit));
        assert_ne!(hash(&unit.replace("true", "false")), hash(unit));
    }
}
