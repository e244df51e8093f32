//! Parses the command lines and variables of a systemd unit.

use corediscover_base::unit_file::{command_words as words, unit_options};

/// A program that a unit starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command {
    /// The unit option that contains the command, such as `ExecStart`.
    pub option: String,
    /// The program and its arguments.
    pub words: Vec<String>,
}

/// Returns the matching `[Service]` options of the unit file and its drop-ins, in order. As in systemd, an
/// empty value clears earlier values.
pub(super) fn values<'a>(texts: &[&'a str], wanted: impl Fn(&str) -> bool + 'a) -> Vec<(String, String)> {
    let mut found: Vec<(String, String)> = Vec::new();
    for text in texts {
        for option in unit_options(text).into_iter().filter(|option| option.section == "Service") {
            if !wanted(&option.key) {
                continue;
            }
            if option.value.is_empty() {
                found.retain(|(key, _)| *key != option.key);
            } else {
                found.push((option.key, option.value));
            }
        }
    }
    found
}

/// All commands that a unit runs.
pub fn commands(texts: &[&str]) -> Vec<Command> {
    let all = values(texts, |key| key.starts_with("Exec"));
    let commands = all.into_iter().map(|(option, value)| {
        // systemd's prefixes, such as `-` for "ignore failures".
        let line = value.trim_start_matches(['-', '@', ':', '+', '!', '|']);
        Command { option, words: words(line) }
    });
    commands.filter(|command| !command.words.is_empty()).collect()
}

/// The value of a variable in the unit's `Environment`.
pub fn variable(texts: &[&str], name: &str) -> Option<String> {
    let all = values(texts, |key| key == "Environment");
    let words = all.iter().flat_map(|(_, value)| words(value));
    let pairs: Vec<String> = words.collect();
    let value = pairs.iter().rev().find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
    value.map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use corediscover_provision::model::Spec;
    use corediscover_provision::model::units::{Manager, RESOLVED, unit_files};

    use super::{commands, variable, words};

    #[test]
    fn splits_command_line_like_systemd() {
        assert_eq!(words("a  'b c' \"d\" e\\ f '' 100%% $$x"), ["a", "b c", "d", "e f", "", "100%", "$x"]);
        assert_eq!(
            words(r#"--advertise '{{ GetInterfaceIP "eth0" }}' --expect 3"#)[1],
            r#"{{ GetInterfaceIP "eth0" }}"#
        );
    }

    #[test]
    fn generated_units_can_be_parsed() {
        let files = unit_files(&Spec::default(), Manager::Systemd).unwrap();
        let agent = commands(&[&files[0].text]);
        assert_eq!(agent[0].option, "ExecStart");
        assert_eq!(agent[0].words[..3], ["/opt/bin/corediscover", "bootstrap", "--etcd"]);
        assert_eq!(agent[1].words[0], "/bin/kill");
        assert_eq!(variable(&[&files[1].text], "DOCKER_HOST").unwrap(), "unix:///var/run/docker.sock");
        let resolved = files.iter().find(|file| file.name == RESOLVED).unwrap();
        let resolved = commands(&[&resolved.text]);
        assert_eq!(
            resolved[1].words[..3],
            ["/opt/bin/corediscover", "resolved", "apply"],
            "without the `-` prefix"
        );
    }

    #[test]
    fn a_drop_in_replaces_or_adds_options() {
        let (unit, drop_in) = ("[Service]\nExecStart=/a b\n", "[Service]\nExecStart=\nExecStart=/c d\n");
        assert_eq!(commands(&[unit, drop_in])[0].words, ["/c", "d"]);
        assert_eq!(commands(&[unit, drop_in]).len(), 1);
        let more = "[Service]\nEnvironment=DOCKER_HOST=tcp://1.2.3.4:5 \"X=y z\"\n";
        assert_eq!(variable(&[unit, more], "X").unwrap(), "y z");
        assert_eq!(variable(&[unit], "X"), None);
    }
}
