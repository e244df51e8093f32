//! The state of a machine and its units: the script that reads it, and the parser for its output.
//!
//! There is no central store: each submitted unit is a file in [`UNITS`] on its machine. A unit is *loaded* if systemd has it
//! too, and *launched* if it also starts at boot.

use std::net::IpAddr;
use std::str::FromStr;

use corediscover_model::text;
pub use corediscover_model::unit_file::hash;
use corediscover_provision::model::draft::Draft;
use corediscover_provision::model::spec_file;
use corediscover_provision::model::units::AGENT;

use super::formation::flag_in_unit;

/// Directory for a machine's submitted units.
pub const UNITS: &str = "/var/lib/corediscover-fleet/units";
/// Directory with a marker file for each unit that fleet has copied to [`SYSTEM`]. The file is empty unless
/// the unit still needs a restart. Units without a marker do not belong to fleet.
pub const LOADED: &str = "/var/lib/corediscover-fleet/loaded";
/// systemd's unit directory.
pub const SYSTEM: &str = "/etc/systemd/system";
/// The target that starts launched units at boot.
pub const TARGET: &str = "multi-user.target";

/// Prints the state of a machine. It contains no user input, and runs in any POSIX shell, as any user.
pub const SCRIPT: &str = r#"export LC_ALL=C
printf 'machine-id %s\n' "$(cat /etc/machine-id 2>/dev/null)"
printf 'user %s\n' "$(id -u)"
printf 'hostname %s\n' "$(uname -n)"
# A 32-bit systemd kills our sandboxed units even on a 64-bit kernel, which the 32-bit Raspberry Pi OS has.
printf 'architecture %s%s\n' "$([ "$(getconf LONG_BIT 2>/dev/null)" = 32 ] && echo '32-bit ')" "$(uname -m)"
printf 'connection %s\n' "$SSH_CONNECTION"
[ -d /run/systemd/system ] && echo 'systemd yes'
describe() {
  printf '%s %s %s %s\n' "$1" "$2" "$3" "$(wc -c <"$4")"
  cat "$4"
  echo
  systemctl show --property=LoadState,ActiveState,SubState -- "$2"
  echo end
}
for unit in packages install agent registrator containers resolved proxy template reboot tokens scheduler; do
  unit=corediscover-$unit.service
  [ -e "/var/lib/corediscover-fleet/units/$unit" ] && continue
  for folder in /etc /run /usr/lib /lib; do
    [ -r "$folder/systemd/system/$unit" ] || continue
    describe own "$unit" launched "$folder/systemd/system/$unit"
    break
  done
done
[ -d /var/lib/corediscover-scheduler ] && echo 'scheduler yes'
for marker in /run/systemd/system/*.d/corediscover-scheduler.conf; do
  file=${marker%.d/*}
  # The content is left out, because the executor may replace the file while it is read.
  [ -e "$file" ] && describe scheduled "${file##*/}" launched /dev/null
done
settings=/etc/corediscover/corediscover.yaml
if [ -r $settings ] && grep -qs COREDISCOVER_SETTINGS= /etc/systemd/system/corediscover-agent.service.d/*.conf; then
  printf 'settings %s\n' "$(wc -c <$settings)"
  cat $settings
  echo
fi
[ -d /var/lib/corediscover-fleet ] || exit 0
closed() { echo "this user may not read /var/lib/corediscover-fleet or its contents" >&2; exit 13; }
cd /var/lib/corediscover-fleet 2>/dev/null || closed
[ -d units ] || exit 0
cd /var/lib/corediscover-fleet/units 2>/dev/null && [ -r . ] || closed
[ ! -e ../loaded ] || [ -x ../loaded ] || closed
for unit in *; do
  [ -f "$unit" ] || continue
  # Skip stray files whose names systemd would reject.
  case $unit in *[!A-Za-z0-9:_.@\\-]*) continue ;; esac
  [ -r "$unit" ] || closed
  desired=inactive
  [ -e "../loaded/$unit" ] && [ -e "/etc/systemd/system/$unit" ] && desired=loaded
  [ $desired = loaded ] && [ -L "/etc/systemd/system/multi-user.target.wants/$unit" ] && desired=launched
  describe unit "$unit" "$desired" "./$unit"
done"#;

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
pub fn parse(answer: impl AsRef<[u8]>) -> Result<Survey, SurveyError> {
    let mut survey = Survey::default();
    let mut rest = answer.as_ref();
    while let Some((line, after)) = split_line(rest) {
        rest = after;
        let (key, value) = line.split_once(' ').unwrap_or((&line, ""));
        let value = value.trim();
        match key {
            "machine-id" => value.clone_into(&mut survey.machine_id),
            "user" => survey.user = value.parse().map_err(|_| SurveyError(line.clone()))?,
            "hostname" => value.clone_into(&mut survey.hostname),
            "architecture" => value.clone_into(&mut survey.architecture),
            // From sshd: the client's address and port, then the server's.
            "connection" => {
                let address = value.split(' ').nth(2).and_then(|word| word.split('%').next());
                survey.reached_at = address.and_then(|word| word.parse().ok());
            }
            "systemd" => survey.systemd = true,
            "scheduler" => survey.has_scheduler = true,
            "unit" | "own" | "scheduled" => {
                let (unit, after) = parse_unit(value, rest).ok_or_else(|| SurveyError(line.clone()))?;
                let units = match key {
                    "own" => &mut survey.own,
                    "scheduled" => &mut survey.scheduled,
                    _ => &mut survey.units,
                };
                units.push(unit);
                rest = after;
            }
            "settings" => {
                let (file, after) = cut(value, rest).ok_or_else(|| SurveyError(line.clone()))?;
                // An invalid file is ignored here: the agent reports it and does not start.
                let file = text::decode(file).ok().and_then(|file| spec_file::read(&file).ok());
                survey.settings = file.unwrap_or_default();
                rest = after;
            }
            _ => return Err(SurveyError(line)),
        }
    }
    if survey.machine_id.is_empty() {
        return Err(SurveyError("machine-id".to_owned()));
    }
    survey.units.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(survey)
}

/// Splits off the first line.
fn split_line(bytes: &[u8]) -> Option<(String, &[u8])> {
    let end = bytes.iter().position(|byte| *byte == b'\n')?;
    Some((String::from_utf8_lossy(&bytes[..end]).into_owned(), &bytes[end + 1..]))
}

/// Splits off `length` bytes of file content and the line break that follows them.
fn cut<'a>(length: &str, bytes: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let length: usize = length.parse().ok()?;
    Some((bytes.get(..length)?, bytes.get(length..)?.strip_prefix(b"\n")?))
}

/// Parses a unit. `head` is the text after the word `unit`. Also returns the rest of the output.
fn parse_unit<'a>(head: &str, rest: &'a [u8]) -> Option<(UnitRecord, &'a [u8])> {
    let mut words = head.split_whitespace();
    let (name, desired) = (words.next()?, words.next()?.parse().ok()?);
    let (text, rest) = cut(words.next()?, rest)?;
    let mut unit = UnitRecord {
        name: name.to_owned(),
        text: String::from_utf8_lossy(text).into_owned(),
        desired,
        load: String::new(),
        active: String::new(),
        sub: String::new(),
    };
    let mut rest = rest;
    loop {
        let (line, after) = split_line(rest)?;
        rest = after;
        match line.split_once('=') {
            Some(("LoadState", value)) => value.clone_into(&mut unit.load),
            Some(("ActiveState", value)) => value.clone_into(&mut unit.active),
            Some(("SubState", value)) => value.clone_into(&mut unit.sub),
            None if line == "end" => return Some((unit, rest)),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{CLOSED, Desired, IpAddr, LOADED, SCRIPT, SYSTEM, TARGET, UNITS, hash, parse};

    #[test]
    fn script_uses_the_same_directories_as_the_constants() {
        assert!(SCRIPT.contains(&format!("cd {UNITS} ")));
        assert_eq!(LOADED.rsplit_once('/').unwrap().0, UNITS.rsplit_once('/').unwrap().0);
        assert!(SCRIPT.contains("../loaded/$unit") && SCRIPT.contains(&format!("exit {CLOSED};")));
        assert!(SCRIPT.contains(&format!("{SYSTEM}/{TARGET}.wants/$unit")));
    }

    #[test]
    fn script_lists_all_corediscover_units() {
        let names = SCRIPT.lines().find_map(|line| line.strip_prefix("for unit in ")?.strip_suffix("; do"));
        let names: Vec<String> =
            names.unwrap().split(' ').map(|name| format!("corediscover-{name}.service")).collect();
        assert_eq!(names, corediscover_provision::model::units::KNOWN);
    }

    #[test]
    fn the_scripts_output_is_parsed() {
        let text = "[Service]\nExecStart=/bin/true\nend\n";
        let answer = format!(
            "machine-id 0123\nuser 1000\nhostname host-1\narchitecture x86_64\nconnection 10.0.0.9 5 10.0.0.1 22\n\
             systemd yes\nunit web.service launched  {}\n{text}\nLoadState=loaded\nActiveState=active\nSubState=running\n\
             end\nunit a.service inactive 0\n\nLoadState=not-found\nActiveState=inactive\nSubState=dead\nend\n\
             own corediscover-agent.service launched 0\n\nLoadState=loaded\nActiveState=active\nSubState=running\nend\n\
             settings 17\nclient: 10.0.0.7\n\n",
            text.len()
        );
        let survey = parse(&answer).unwrap();
        assert_eq!((survey.machine_id.as_str(), survey.user, survey.systemd), ("0123", 1000, true));
        assert_eq!(survey.reached_at.unwrap().to_string(), "10.0.0.1");
        let [a, web] = survey.units.as_slice() else { panic!("two units") };
        assert_eq!((a.text.as_str(), a.state(), a.desired), ("", "inactive", Desired::Inactive));
        assert_eq!((web.text.as_str(), web.state(), web.sub.as_str()), (text, "launched", "running"));
        assert_eq!((survey.own.len(), survey.all_units().count()), (1, 3));
        assert_eq!(survey.node_name(), "host-1");
        let mut by_id = survey.clone();
        by_id.own[0].text = "[Service]\nExecStart=/x agent -node %m\n".to_owned();
        assert_eq!(by_id.node_name(), "0123");
        assert_eq!(survey.settings.client, ["10.0.0.7".parse::<IpAddr>().unwrap()]);
        // Invalid UTF-8 does not change the length.
        let odd = [b"machine-id 0123\nunit b.service loaded 2\n\xff#\nend\n".as_slice(), answer.as_bytes()]
            .concat();
        assert_eq!(parse(odd).unwrap().units[1].text, "\u{fffd}#");
        let failed = parse(answer.replace("=active", "=failed")).unwrap();
        assert_eq!(failed.units[1].state(), "loaded");
    }

    #[test]
    fn unexpected_output_is_an_error() {
        for answer in [
            "",
            "hello\n",
            "user x\n",
            "machine-id a\nunit b launched 5\nab\n",
            "machine-id a\nunit b gone 0\n\nend\n",
        ] {
            assert!(parse(answer).is_err(), "{answer}");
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
