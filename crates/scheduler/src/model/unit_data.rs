//! Finds the places in which a unit keeps data on its machine.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;

use corediscover_base::unit_file::command_words;
use corediscover_catalog::schedule::application::{Declaration, UnitName};
use corediscover_catalog::schedule::validation::is_yes;
use serde::{Deserialize, Serialize};

use super::mounts::{Mount, Origin, engine_words, is_data, mounts};
use super::unit_commands::{SHELLS, Service, file_name, is_in};

/// The state directories of units with `DynamicUser=`.
pub const PRIVATE_STATE: &str = "/var/lib/private";
const NAME_BYTES_MAX: usize = 1024;
/// These belong to the machine, but a directory in them may belong to a unit.
const SYSTEM_DIRECTORIES: &str = "/ /etc /etc/ssl /usr /usr/local /usr/share /var /var/cache /var/lib /var/lib/private \
    /var/log /var/spool /var/tmp";
/// These belong to the machine with all their content.
const SYSTEM_TREES: &str = "/bin /boot /lib /lib64 /sbin /opt/bin /root/.docker /root/.ssh /usr/bin /usr/lib /usr/lib64 \
    /usr/local/bin /usr/sbin /usr/share/ca-certificates /usr/share/zoneinfo /etc/containers /etc/docker /etc/fstab \
    /etc/group /etc/hostname /etc/hosts /etc/machine-id /etc/os-release /etc/passwd /etc/pki /etc/resolv.conf \
    /etc/shadow /etc/ssh /etc/ssl/certs /etc/sudoers /etc/sudoers.d /etc/systemd /var/lib/containerd \
    /var/lib/containers /var/lib/dbus /var/lib/docker /var/lib/systemd /var/log/journal";
/// These cannot be replaced on another machine, although they probably contain data.
const MIXED_DIRECTORIES: &str = "/home /opt /root";
const ENGINE_VARIABLES: &str =
    "CONTAINER_CONNECTION CONTAINER_HOST CONTAINERS_STORAGE_CONF DOCKER_CONTEXT DOCKER_HOST";
const PLAIN_PROGRAMS: &str = "[ cd chmod chown echo exit false mkdir rm set sleep test touch true";
/// The common options of `run` that take no value.
const SWITCHES: &str = "--detach --init --interactive --no-healthcheck --oom-kill-disable --privileged --publish-all \
    --quiet --read-only --replace --rm --sig-proxy --tty";

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Store {
    /// A named volume of `docker` or `podman`.
    Volume { engine: String, name: String },
    /// The absolute path of a directory or file.
    Path(String),
}

impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Volume { engine, name } => write!(f, "{engine} volume {name}"),
            Self::Path(path) => f.write_str(path),
        }
    }
}

impl Store {
    /// Parses the source of a mount in Docker.
    pub fn of_source(source: &str) -> Option<Self> {
        Self::path(source).or_else(|| Self::volume("docker", source))
    }

    pub(super) fn volume(engine: &str, name: &str) -> Option<Self> {
        let is_valid = name.len() <= NAME_BYTES_MAX
            && name.starts_with(|first: char| first.is_ascii_alphanumeric())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
        is_valid.then(|| Self::Volume { engine: engine.to_owned(), name: name.to_owned() })
    }

    pub(super) fn path(path: &str) -> Option<Self> {
        let parts: Vec<&str> =
            path.strip_prefix('/')?.split('/').filter(|part| !["", "."].contains(part)).collect();
        let is_valid =
            path.len() <= NAME_BYTES_MAX && !parts.contains(&"..") && !path.contains(char::is_control);
        is_valid.then(|| Self::Path(format!("/{}", parts.join("/"))))
    }

    /// The name of the volume, or the path.
    pub fn source(&self) -> &str {
        let (Self::Volume { name: source, .. } | Self::Path(source)) = self;
        source
    }

    /// Whether the path belongs to the machine, and not to a unit.
    pub fn is_system(&self) -> bool {
        let Self::Path(path) = self else { return false };
        !is_data(path)
            || is_in(SYSTEM_DIRECTORIES, path)
            || is_in(MIXED_DIRECTORIES, path)
            || SYSTEM_TREES.split(' ').any(|tree| Path::new(path).starts_with(tree))
            || ["/etc/corediscover", "/var/lib/corediscover"].iter().any(|own| path.starts_with(own))
    }

    /// Whether the path belongs to the machine, and is not one in which a unit would keep data.
    pub(super) fn is_only_system(&self) -> bool {
        self.is_system() && !is_in(MIXED_DIRECTORIES, self.source())
    }

    pub fn contains(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Path(outer), Self::Path(inner)) => Path::new(inner).starts_with(outer),
            _ => self == other,
        }
    }

    pub fn overlaps(&self, other: &Self) -> bool {
        self.contains(other) || other.contains(self)
    }
}

/// The data of one unit, as far as its text shows it.
#[derive(Debug, Default)]
pub(super) struct UnitData {
    pub(super) stores: BTreeSet<Store>,
    pub(super) read_only: BTreeSet<Store>,
    /// The writable mounts that belong to the machine.
    pub(super) system: BTreeSet<Store>,
    /// The reasons why `stores` may be incomplete.
    pub(super) doubts: BTreeSet<String>,
    pub(super) engines: BTreeSet<String>,
    /// The name of each container, if it is known.
    pub(super) containers: Vec<Option<String>>,
}

impl UnitData {
    pub(super) fn read(name: &str, text: &str) -> Self {
        if let Some(declared) = Declaration::read(name, text) {
            return Self::of_application(name, &declared);
        }
        let (service, mut data) = (Service::read(name, text), Self::default());
        let is_dynamic = service.values("DynamicUser").pop().is_some_and(is_yes);
        let parent = if is_dynamic { PRIVATE_STATE } else { "/var/lib" };
        for entry in service.values("StateDirectory").into_iter().flat_map(command_words) {
            data.add("", &format!("{parent}/{}", entry.split(':').next().unwrap_or_default()), true);
        }
        let has_state = !data.stores.is_empty();
        for key in ["BindPaths", "ReadWritePaths", "ReadWriteDirectories"] {
            for entry in service.values(key).into_iter().flat_map(command_words) {
                let path = entry.trim_start_matches(['-', '+']).split(':').next().unwrap_or_default();
                let is_state = |store: Store| data.stores.iter().any(|state| state.contains(&store));
                if is_data(path) && !Store::path(path).is_some_and(is_state) {
                    data.doubts.insert(format!("it may write to {path} ({key})"));
                }
            }
        }
        let is_root = !is_dynamic && service.values("User").pop().is_none_or(|user| is_in("root 0", user));
        let selects_engine = service.environment.keys().any(|key| is_in(ENGINE_VARIABLES, key));
        let (mut starts, mut removes) = (false, false);
        for key in ["ExecCondition", "ExecStartPre", "ExecStart", "ExecStartPost", "ExecStop", "ExecStopPost"]
        {
            for words in service.commands(key) {
                let Some((before, engine, arguments)) = engine_call(&words) else {
                    data.add_program(words, key == "ExecStart" && !has_state);
                    continue;
                };
                let is_redirected = before.iter().any(|word| {
                    is_in("runuser setpriv su sudo", file_name(word))
                        || word.split_once('=').is_some_and(|(key, _)| is_in(ENGINE_VARIABLES, key))
                });
                let verb = arguments[0].as_str();
                starts |= verb == "start";
                removes |= arguments.iter().any(|word| is_in("rm --rm --replace", word));
                data.engines.insert(engine.to_owned());
                if selects_engine
                    || is_redirected
                    || verb.starts_with('-')
                    || (engine == "podman" && !is_root)
                {
                    data.doubts.insert(format!("it may use a rootless or remote {engine}"));
                } else if is_in("run create", verb) {
                    data.add_container(engine, &arguments[1..]);
                } else if is_in("compose kube play pod stack", verb) || verb.contains('$') {
                    data.doubts.insert(format!("it runs `{engine} {verb}`"));
                }
            }
        }
        if starts && (!removes || data.containers.is_empty()) {
            data.doubts.insert("it starts an existing container, which may hold data".to_owned());
        }
        data
    }

    fn of_application(name: &str, declared: &Declaration) -> Self {
        let mut data = Self { engines: ["docker".to_owned()].into(), ..Self::default() };
        data.containers.extend(UnitName::parse(name).map(|name| Some(name.container())));
        for (key, is_writable) in [(Declaration::WRITES, true), (Declaration::READS, false)] {
            for source in declared.all(key) {
                data.add("docker", source, is_writable);
            }
        }
        data
    }

    /// Whether the unit reads or writes any part of the store.
    pub(super) fn uses(&self, store: &Store) -> bool {
        self.stores.iter().chain(&self.read_only).any(|own| own.overlaps(store))
    }

    fn add_program(&mut self, words: Vec<String>, may_keep_data: bool) {
        let Some(program) =
            words.iter().find(|word| !is_in("env exec", file_name(word)) && !word.contains('=')).cloned()
        else {
            return;
        };
        let name = file_name(&program);
        let is_script =
            is_in(SHELLS, name) || name.rsplit('.').next() == Some("sh") || name.ends_with("-compose");
        if !is_in(PLAIN_PROGRAMS, name)
            && (may_keep_data || is_script || !mounts(&engine_words(words)).is_empty())
        {
            self.doubts.insert(format!("it runs {program}, which may keep data anywhere"));
        }
    }

    fn add_container(&mut self, engine: &str, arguments: &[String]) {
        let (mut words, mut name) = (arguments.iter().peekable(), None);
        while let Some(option) = words.next_if(|word| word.starts_with('-')) {
            let takes_value = if option.starts_with("--") {
                !option.contains('=') && !is_in(SWITCHES, option)
            } else {
                option[1..].trim_start_matches(['d', 'i', 't', 'P', 'q']).len() == 1
            };
            let value = words.next_if(|word| takes_value && !word.starts_with('-')).map(String::as_str);
            name = option.strip_prefix("--name=").or(value.filter(|_| option == "--name")).or(name);
        }
        // A variable in the last word can only be the image.
        if let Some(word) = words.next().filter(|word| word.starts_with(['$', '`']) && words.peek().is_some())
        {
            self.doubts.insert(format!("{word} may contain more mounts"));
        }
        self.containers.push(name.filter(|name| !name.contains(['$', '%'])).map(str::to_owned));
        for Mount { origin, is_writable } in mounts(arguments) {
            match origin {
                Origin::Named(source) => self.add(engine, source, is_writable),
                Origin::Container(other) => {
                    self.doubts.insert(format!("it uses --volumes-from {other}"));
                }
                Origin::Anonymous if arguments.iter().any(|word| word == "--rm") => {}
                Origin::Anonymous => {
                    self.doubts.insert("it has an anonymous volume that outlives its container".to_owned());
                }
            }
        }
        // A command substitution is split into several words, which hides the mount from the parser.
        if arguments
            .windows(2)
            .any(|pair| is_in("-v --volume --mount", &pair[0]) && pair[1].contains(['`', '(']))
        {
            self.doubts.insert("a command computes one of its mounts".to_owned());
        }
    }

    fn add(&mut self, engine: &str, source: &str, is_writable: bool) {
        let store = Store::path(source).or_else(|| Store::volume(engine, source));
        match store.filter(|_| !source.contains(['$', '%', '`'])) {
            Some(store) if !store.is_system() && is_writable => self.stores.insert(store),
            Some(store) if !store.is_system() => self.read_only.insert(store),
            _ if !is_writable => false,
            Some(Store::Path(path)) if is_in(MIXED_DIRECTORIES, &path) || path.contains("/volumes/") => {
                self.doubts.insert(format!("it mounts {path}, which cannot be replaced on another machine"))
            }
            Some(store) => self.system.insert(store),
            None => self.doubts.insert(format!("its file does not determine the location of {source}")),
        };
    }
}

/// Splits a command into the words before the engine, the engine, and at least one argument.
fn engine_call(words: &[String]) -> Option<(&[String], &str, &[String])> {
    let at = words.iter().position(|word| is_in("docker podman", file_name(word)))?;
    let arguments = &words[at + 1 + usize::from(words.get(at + 1)? == "container")..];
    (!arguments.is_empty()).then(|| (&words[..at], file_name(&words[at]), arguments))
}

#[cfg(test)]
mod tests {
    use super::UnitData;

    fn read(command: &str) -> UnitData {
        UnitData::read("db@1.service", &format!("[Service]\nExecStart={command}"))
    }

    #[test]
    fn writable_volumes_and_directories_are_found() {
        for (command, wanted) in [
            (
                "docker run -v %p-%i:/a -v /srv//db/:/b -v c:/c:ro db --pass $PASS",
                "docker volume db-1|/srv/db",
            ),
            ("podman run $OPTIONS db\nEnvironment=\"OPTIONS=--rm -v a:/a\"", "podman volume a"),
            ("docker run -v ${D}/a:/a db\nEnvironment=D=/x \"D=/srv/my docker\"", "/srv/my docker/a"),
            ("sh -ec 'docker rm db 2>&1; exec docker run -e \"A=;\" -v $D:/a db'\nEnvironment=D=/a", "/a"),
            ("docker run --rm -v /a -v /b:/b db sh -c 'exec db'\nUser=core", "/b"),
            ("/bin/db\nStateDirectory=x\nStateDirectory=\nStateDirectory=a b:c", "/var/lib/a|/var/lib/b"),
            ("/bin/db\nStateDirectory=db\nReadWritePaths=/var/lib/db /run/db", "/var/lib/db"),
            ("/bin/db\nStateDirectory=db\nDynamicUser=yes", "/var/lib/private/db"),
            ("docker run -v /:/a -v /etc/:/b -v /var/lib/docker:/c -v /var/log/db:/d db", "/var/log/db"),
            ("docker run -v /srv/a.sock:/a -v /run/corediscover-files/%n/b:/b -v /dev/c:/c db", ""),
        ] {
            let data = read(command);
            let stores: Vec<String> = data.stores.iter().map(ToString::to_string).collect();
            assert_eq!(stores.join("|"), wanted, "{command}");
            assert!(data.doubts.is_empty(), "{command}: {data:?}");
        }
    }

    #[test]
    fn data_that_cannot_be_located_is_reported() {
        for command in [
            "docker run -v ${D}:/a db",
            "docker run -v ${D}:/a db\nEnvironment=D=/a\nEnvironmentFile=/etc/db",
            "sh -c 'D=/b; docker run -v $D:/a db'\nEnvironment=D=/a",
            "sh -c 'docker run --rm -v /srv/$(hostname -s):/a db'",
            "docker run -v a:/a --rm $OPTIONS db",
            "docker run -v /srv/%H:/a db",
            "docker run -v ./a:/a db",
            "docker run -v /home:/a db",
            "docker run --volumes-from other db",
            "docker run -v /a db",
            "docker start -a db",
            "docker compose up",
            "docker -H unix:///run/user/1/docker.sock run -v a:/a db",
            "podman run -v a:/a db\nUser=core",
            "/opt/run-db",
            "/bin/db\nStateDirectory=db\nReadWritePaths=-/srv/log",
            "/bin/db\nStateDirectory=db\nBindPaths=/srv/log:/var/lib/db/log",
            "/opt/db.sh\nStateDirectory=db",
        ] {
            assert!(!read(command).doubts.is_empty(), "{command}");
        }
    }
}
