//! Finds the container that a unit runs, for `fleet exec`.

use corediscover_base::unit_file::{command_words, resolve_specifiers, unit_options};

/// The long options of `docker run` and `podman run` that take no value.
const SWITCHES: &str = "detach disable-content-trust env-host http-proxy init interactive no-healthcheck no-hostname \
    no-hosts oom-kill-disable passwd privileged publish-all quiet read-only read-only-tmpfs replace rm rmi rootfs \
    sig-proxy tls-verify tty unsetenv-all use-api-socket";

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Container {
    /// `docker` or `podman`, with its path if the unit gives one.
    pub(crate) engine: String,
    pub(crate) name: Option<String>,
}

impl Container {
    /// Reads the last `ExecStart=` that starts a container. `text` includes the drop-ins.
    pub(crate) fn of_unit(unit: &str, text: &str) -> Option<Self> {
        let options = unit_options(text);
        let commands =
            options.iter().rev().filter(|option| option.section == "Service" && option.key == "ExecStart");
        commands.take_while(|option| !option.value.is_empty()).find_map(|option| {
            let line = resolve_specifiers(unit, option.value.trim_start_matches(['-', '+', '!', ':', '@']));
            Self::of_command(&command_words(&line))
        })
    }

    /// Reads a command, which may call the engine through a wrapper or `sh -c`.
    pub(crate) fn of_command(words: &[String]) -> Option<Self> {
        let find = |words: &[String]| (0..words.len()).find_map(|at| Self::of_call(&words[at..]));
        find(words).or_else(|| {
            let script =
                words.iter().skip_while(|word| !(word.starts_with('-') && word.ends_with('c'))).nth(1)?;
            let words = command_words(script);
            // A script's earlier containers only prepare for its last one.
            words.split_inclusive(|word| word == "&&" || word.ends_with(';')).rev().find_map(find)
        })
    }

    fn of_call(words: &[String]) -> Option<Self> {
        let mut words = words.iter().map(String::as_str);
        let engine =
            words.next().filter(|word| matches!(word.rsplit('/').next(), Some("docker" | "podman")))?;
        let name = match words.find(|word| *word != "container" && !word.starts_with('-'))? {
            "run" => name_option(words),
            "start" | "attach" => words.find(|word| !word.starts_with('-')),
            _ => return None,
        };
        Some(Self { engine: engine.to_owned(), name: name.map(str::to_owned) })
    }

    /// The name, unless it still contains a variable or a specifier.
    pub(crate) fn literal_name(&self) -> Option<&str> {
        self.name.as_deref().filter(|name| !name.contains(['$', '%', '`']))
    }
}

/// The value of `--name`. The search ends at the image, because the container's program may have that option too.
fn name_option<'a>(mut words: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let mut name = None;
    while let Some(word) = words.next().filter(|word| word.starts_with('-') && *word != "--") {
        let takes_next = match word.strip_prefix("--") {
            Some(long) => !long.contains('=') && !SWITCHES.split(' ').any(|switch| switch == long),
            None => word[1..].trim_start_matches(['d', 'i', 't', 'P', 'q']).len() == 1,
        };
        let value = if takes_next { words.next() } else { None };
        name = if word == "--name" { value } else { word.strip_prefix("--name=").or(name) };
    }
    name
}

#[cfg(test)]
mod tests {
    use super::Container;

    fn read(command: &str) -> Option<Container> {
        let text = format!("[Service]\nExecStartPre=docker run --name setup app\nExecStart={command}\n");
        Container::of_unit("web@1.service", &text)
    }

    #[test]
    fn name_comes_from_the_engine_options_of_the_main_command() {
        for (command, engine, name) in [
            (
                "-/bin/docker run --rm -itp 80 -e 'A=b c' --name %p-%i app --name x",
                "/bin/docker",
                Some("web-1"),
            ),
            ("env podman container run --name=a app", "podman", Some("a")),
            ("docker start -a a", "docker", Some("a")),
            ("sh -ec 'docker run --name b app; exec docker run --name a app'", "docker", Some("a")),
            ("docker run --rm etcd --name x", "docker", None),
            ("docker run --name ${NAME} app", "docker", None),
        ] {
            let container = read(command).unwrap();
            assert_eq!((container.engine.as_str(), container.literal_name()), (engine, name), "{command}");
        }
    }

    #[test]
    fn other_and_overridden_commands_have_no_container() {
        for command in ["sleep 1", "docker compose up", "docker run --name a app\nExecStart=\nExecStart=true"]
        {
            assert_eq!(read(command), None, "{command}");
        }
    }
}
