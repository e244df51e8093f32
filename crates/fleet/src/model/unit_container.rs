//! Finds the container that a unit runs, for `fleet exec`.

use corediscover_base::unit_file::{command_words, resolve_specifiers, unit_options};
use corediscover_catalog::schedule::images::Call;
use corediscover_catalog::schedule::services::COMMAND_PREFIXES;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Container {
    /// `docker` or `podman`, which `fleet exec` runs as root. It has a path only if the unit runs that path as root.
    pub(crate) engine: String,
    pub(crate) name: Option<String>,
}

impl Container {
    /// Reads the last `ExecStart=` that starts a container. `text` includes the drop-ins.
    pub(crate) fn of_unit(unit: &str, text: &str) -> Option<Self> {
        let options = unit_options(text);
        let latest_first = |key: &'static str| {
            options.iter().rev().filter(move |option| option.section == "Service" && option.key == key)
        };
        let container =
            latest_first("ExecStart").take_while(|option| !option.value.is_empty()).find_map(|option| {
                let line = resolve_specifiers(unit, option.value.trim_start_matches(COMMAND_PREFIXES));
                Self::of_command(&command_words(&line))
            })?;
        let is_root =
            latest_first("User").next().is_none_or(|user| matches!(&*user.value, "" | "0" | "root"))
                && latest_first("DynamicUser").next().is_none();
        Some(if is_root { container } else { container.without_path() })
    }

    /// Reads /proc/PID/cmdline. Any process can rewrite its arguments, so the engine's path is taken only from the
    /// container that the unit has `declared`.
    pub(crate) fn of_process(arguments: &str, declared: Option<&Self>) -> Option<Self> {
        let words: Vec<String> = arguments.split('\0').map(str::to_owned).collect();
        let found = Self::of_command(&words)?;
        let is_declared = declared.is_some_and(|declared| declared.engine == found.engine);
        Some(if is_declared { found } else { found.without_path() })
    }

    fn without_path(self) -> Self {
        Self { engine: self.engine.rsplit('/').next().unwrap_or_default().to_owned(), ..self }
    }

    /// Reads a command, which may call the engine through a wrapper or `sh -c`.
    fn of_command(words: &[String]) -> Option<Self> {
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
        let Call { engine, verb, options, .. } = Call::parse(words)?;
        let name = match verb {
            "run" => options.iter().rfind(|(key, _)| *key == "name").map(|(_, name)| *name),
            // Unlike with `run`, `-a` and `--attach` take no value here.
            "start" | "attach" => {
                let mut arguments = words.iter().map(String::as_str).skip_while(|word| *word != verb).skip(1);
                arguments.find(|word| !word.starts_with('-'))
            }
            _ => return None,
        };
        Some(Self { engine: engine.to_owned(), name: name.map(str::to_owned) })
    }

    /// The name, unless it still contains a variable or a specifier.
    pub(crate) fn literal_name(&self) -> Option<&str> {
        self.name.as_deref().filter(|name| !name.contains(['$', '%', '`']))
    }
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
    fn engine_path_is_kept_only_if_the_unit_runs_it_as_root() {
        assert_eq!(read("/home/app/docker run --name a app\nUser=app").unwrap().engine, "docker");
        let declared = read("/opt/docker run --name ${NAME} app");
        for (program, engine) in [("/opt/docker", "/opt/docker"), ("/tmp/docker", "docker")] {
            let arguments = format!("{program}\0run\0--name=a\0app\0");
            let found = Container::of_process(&arguments, declared.as_ref()).unwrap();
            assert_eq!((found.engine.as_str(), found.literal_name()), (engine, Some("a")));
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
