//! Finds the images that the executor can pull for a unit, and containers that detach from their unit.
//!
//! A failed pull ends an update, so a unit gets no images if it might obtain them in a way that the executor cannot.

use corediscover_base::unit_file::{UnitOption, command_words, resolve_specifiers, unit_options};

use super::application::Declaration;
use super::services::COMMAND_PREFIXES;
use super::validation::is_yes;

/// The long options of `docker run` and `podman run` that take no value.
const SWITCHES: &str = "detach disable-content-trust env-host help http-proxy init interactive no-healthcheck \
    no-hostname no-hosts oom-kill-disable passwd privileged publish-all quiet read-only read-only-tmpfs replace rm \
    rmi rootfs sig-proxy tls-verify tty unsetenv-all use-api-socket";
const SHORT_SWITCHES: [char; 5] = ['d', 'i', 't', 'P', 'q'];
/// The options that change how an image is obtained.
const PULL_OPTIONS: &str =
    "all-tags arch authfile cert-dir creds decryption-key os platform rootfs tls-verify variant";
/// The programs, and the commands of an engine, that provide neither an image nor a login.
const PLAIN_PROGRAMS: &str = "chmod chown echo false mkdir rm sleep test touch true";
const PLAIN_VERBS: &str = "kill network rm start stop volume";
/// The variables that select the engine, its login or its way to a registry.
const ENGINE_VARIABLES: &str = "CONTAINER_CONNECTION CONTAINER_HOST CONTAINERS_CONF CONTAINERS_REGISTRIES_CONF \
    CONTAINERS_STORAGE_CONF DOCKER_AUTH_CONFIG DOCKER_CONFIG DOCKER_CONTENT_TRUST DOCKER_CONTEXT \
    DOCKER_DEFAULT_PLATFORM DOCKER_HOST HOME HTTP_PROXY HTTPS_PROXY PATH REGISTRY_AUTH_FILE XDG_RUNTIME_DIR";

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Image {
    /// `docker` or `podman`, with its path if the unit gives one.
    pub engine: String,
    pub reference: String,
    /// Whether the unit pulls the image even if the machine has it.
    pub is_always_pulled: bool,
}

fn is_in(list: &str, word: &str) -> bool {
    list.split(' ').any(|known| known == word)
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

/// The words of a command, without `env`, `exec`, or a shell that runs nothing else.
fn simple_command(line: &str) -> Vec<String> {
    let mut words = command_words(line.trim_start_matches(COMMAND_PREFIXES));
    if let [shell, flag, script] = words.as_slice()
        && is_in("sh bash", file_name(shell))
        && flag == "-c"
        && !script.contains([';', '&', '|', '`', '(', '<', '>'])
    {
        words = command_words(script);
    }
    words.into_iter().skip_while(|word| is_in("env exec", file_name(word))).collect()
}

/// A call of Docker or Podman.
#[derive(Default)]
pub struct Call<'a> {
    pub engine: &'a str,
    pub verb: &'a str,
    /// The first argument that is not an option.
    operand: &'a str,
    /// The long options without their dashes, with their values.
    pub options: Vec<(&'a str, &'a str)>,
}

impl<'a> Call<'a> {
    pub fn parse(words: &'a [String]) -> Option<Self> {
        let mut words = words.iter().map(String::as_str);
        let engine = words.next().filter(|word| is_in("docker podman", file_name(word)))?;
        let verb = words.find(|word| *word != "container")?;
        let mut call = Self { engine, verb, ..Self::default() };
        while let Some(word) = words.next() {
            if let Some(long) = word.strip_prefix("--") {
                call.options.push(match long.split_once('=') {
                    Some(pair) => pair,
                    None if long.is_empty() || is_in(SWITCHES, long) => (long, "true"),
                    None => (long, words.next().unwrap_or_default()),
                });
            } else if let Some(letters) = word.strip_prefix('-') {
                let rest = letters.trim_start_matches(SHORT_SWITCHES);
                if letters[..letters.len() - rest.len()].contains('d') {
                    call.options.push(("detach", rest.strip_prefix('=').unwrap_or("true")));
                }
                if rest.len() == 1 {
                    words.next();
                }
            } else {
                call.operand = word;
                break;
            }
        }
        Some(call)
    }

    fn image(&self, environment: &[String]) -> Option<Image> {
        let mut reference = self.operand.to_owned();
        // Only the first use of a variable is replaced, so that the result cannot grow exponentially.
        for (key, value) in environment.iter().rev().filter_map(|pair| pair.split_once('=')) {
            reference = reference.replacen(&format!("${{{key}}}"), value, 1);
        }
        let is_literal = reference.starts_with(|first: char| first.is_ascii_alphanumeric())
            && reference.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/_.:@-".contains(&byte));
        let is_special = self.options.contains(&("pull", "never"))
            || self.options.iter().any(|(name, _)| is_in(PULL_OPTIONS, name));
        let is_always_pulled = self.options.contains(&("pull", "always"));
        (is_literal && !is_special).then(|| Image {
            engine: self.engine.to_owned(),
            reference,
            is_always_pulled,
        })
    }
}

/// The images that the unit's containers name literally, regardless of how the unit obtains them.
pub fn named_references(name: &str, text: &str) -> Vec<String> {
    if let Some(declared) = Declaration::read(name, text) {
        return declared.all(Declaration::IMAGE).map(str::to_owned).collect();
    }
    let options = unit_options(text);
    let all = |key: &str| values(&options, name, key);
    let settings = if all("EnvironmentFile").is_empty() { all("Environment") } else { Vec::new() };
    let environment: Vec<String> = settings.iter().flat_map(|line| command_words(line)).collect();
    let reference = |line: String| {
        let words = simple_command(&line);
        let call = Call::parse(&words).filter(|call| is_in("run create", call.verb))?;
        Some(Call { options: Vec::new(), ..call }.image(&environment)?.reference)
    };
    ["ExecCondition", "ExecStartPre", "ExecStart"].into_iter().flat_map(all).filter_map(reference).collect()
}

/// The values of an option in `[Service]` after the last empty one, which resets it.
fn values(options: &[UnitOption], name: &str, key: &str) -> Vec<String> {
    let found = options.iter().filter(|option| option.section == "Service" && option.key == key);
    let all: Vec<String> = found.map(|option| resolve_specifiers(name, &option.value)).collect();
    all.rsplit(String::is_empty).next().unwrap_or_default().to_vec()
}

/// Whether the unit names one of the operator's services in these keys. It may log in to a registry or build an image.
fn names_other_service(options: &[UnitOption], keys: &str) -> bool {
    options
        .iter()
        .filter(|option| option.section == "Unit" && is_in(keys, &option.key))
        .flat_map(|option| option.value.split_whitespace())
        .filter_map(|unit| unit.strip_suffix(".service"))
        .any(|stem| !is_in("containerd docker podman", stem) && !stem.starts_with("corediscover-"))
}

/// The images of a unit's containers; `None` if the unit's text does not show how to obtain all of them.
pub fn images(name: &str, text: &str) -> Option<Vec<Image>> {
    if let Some(declared) = Declaration::read(name, text) {
        let image = |reference: &str| Image {
            engine: "docker".to_owned(),
            reference: reference.to_owned(),
            is_always_pulled: false,
        };
        return Some(declared.all(Declaration::IMAGE).map(image).collect());
    }
    let options = unit_options(text);
    let all = |key: &str| values(&options, name, key);
    let mut environment: Vec<String> =
        all("Environment").iter().flat_map(|line| command_words(line)).collect();
    let configures_engine = environment
        .iter()
        .filter_map(|pair| pair.split_once('='))
        .any(|(key, _)| is_in(ENGINE_VARIABLES, &key.to_uppercase()));
    if configures_engine
        || names_other_service(&options, "BindsTo Requires Wants")
        || all("User").last().is_some_and(|user| user != "root")
    {
        return None;
    }
    // A file takes precedence over `Environment=`.
    if !all("EnvironmentFile").is_empty() {
        environment.clear();
    }
    let (mut found, mut pulled) = (Vec::new(), Vec::new());
    for line in ["ExecCondition", "ExecStartPre", "ExecStart"].into_iter().flat_map(all) {
        let words = simple_command(&line);
        match Call::parse(&words) {
            _ if words.iter().any(|word| word == ";") => return None,
            Some(call) if call.verb == "pull" => pulled.push(call.image(&environment)?.reference),
            Some(call) if is_in("run create", call.verb) => found.push(call.image(&environment)?),
            Some(call) if is_in(PLAIN_VERBS, call.verb) => {}
            None if is_in(PLAIN_PROGRAMS, file_name(words.first()?)) => {}
            _ => return None,
        }
    }
    for image in &mut found {
        image.is_always_pulled |= pulled.contains(&image.reference);
    }
    Some(found)
}

/// Whether a start is certain to fail if root cannot pull the unit's [`images`] beforehand. `read` returns the content
/// of an environment file.
pub fn needs_images_to_start(name: &str, text: &str, read: impl Fn(&str) -> Option<String>) -> bool {
    let options = unit_options(text);
    let all = |key: &str| values(&options, name, key);
    // The executor's own condition for an exclusive unit holds whenever the executor starts the unit.
    let may_be_skipped = options.iter().any(|option| {
        option.key.contains("Condition")
            && option.section != "X-Fleet"
            && !option.value.starts_with("/run/corediscover-")
    });
    let has_optional_container = all("ExecStartPre").iter().any(|line| {
        line.starts_with('-') && Call::parse(&simple_command(line)).is_some_and(|call| call.verb == "run")
    });
    let configures_engine =
        all("EnvironmentFile").iter().filter_map(|path| read(path.trim_start_matches('-'))).any(|file| {
            let mut keys =
                file.lines().filter_map(|line| Some(line.split_once('=')?.0.trim().to_uppercase()));
            // Some distributions set `PATH` in /etc/environment, which many units read.
            keys.any(|key| key != "PATH" && is_in(ENGINE_VARIABLES, &key))
        });
    !(may_be_skipped || has_optional_container || configures_engine || names_other_service(&options, "After"))
}

/// Whether the main command is `docker run -d`, although systemd expects it to keep running.
pub fn detaches(name: &str, options: &[UnitOption]) -> bool {
    let last = |key: &str| values(options, name, key).pop().unwrap_or_default();
    let words = simple_command(&last("ExecStart"));
    ["", "simple", "exec", "idle"].contains(&last("Type").as_str())
        && !is_yes(&last("RemainAfterExit"))
        && Call::parse(&words)
            .is_some_and(|call| call.verb == "run" && call.options.contains(&("detach", "true")))
}

#[cfg(test)]
mod tests {
    use super::{detaches, images, needs_images_to_start, unit_options};

    #[test]
    fn unit_that_might_work_after_a_failed_pull_does_not_need_its_images() {
        for (lines, wanted) in [
            ("ExecStartPre=-docker pull web\nEnvironmentFile=/PORT\n[Unit]\nAfter=docker.service", true),
            ("EnvironmentFile=-/DOCKER_HOST", false),
            ("ExecStartPre=-docker run optional", false),
            ("[Unit]\nConditionHost=other", false),
            ("[Unit]\nAfter=login.service", false),
        ] {
            let text = format!("[Service]\nExecStart=docker run web\n{lines}");
            let read = |path: &str| Some(format!("{}=1", &path[1..]));
            assert_eq!(needs_images_to_start("web.service", &text, read), wanted, "{lines}");
        }
    }

    #[test]
    fn image_is_found_only_if_the_executor_can_obtain_it_as_the_unit_would() {
        for (command, wanted) in [
            ("/usr/bin/docker run --rm --name web -p 80 -e A=${B} web:%i serve", Some("web:1")),
            ("podman container run -itv a:/a -p80 --net=host --init web", Some("web")),
            ("/bin/sh -c 'exec docker run -e \"A=b c\" web'", Some("web")),
            ("docker start -a a\nExecStartPre=-docker rm -f a\nExecStartPre=docker create web", Some("web")),
            ("docker run web:${TAG}\nEnvironment=TAG=1 TAG=2", Some("web:2")),
            ("docker run web:${TAG}\nEnvironment=TAG=1\nEnvironmentFile=/etc/web", None),
            ("docker run ${DOCKER_IMAGE}\nEnvironment=DOCKER_IMAGE=web", Some("web")),
            ("docker run $OPTIONS web", None),
            ("docker run --platform linux/arm64 web", None),
            ("docker --config /etc/web run web", None),
            ("docker run web\n[Unit]\nRequires=docker.service network-online.target", Some("web")),
            ("docker run web\n[Unit]\nRequires=docker.service login.service", None),
            ("docker run web\nUser=core", None),
            ("docker run web\nEnvironment=DOCKER_CONFIG=/etc/web", None),
            ("docker run web\nExecStartPre=docker build -t web /srv", None),
            ("docker run web\nExecStartPre=/opt/login", None),
        ] {
            let found = images("web@1.service", &format!("[Service]\nExecStart={command}"));
            assert_eq!(found.as_ref().map(|all| all[0].reference.as_str()), wanted, "{command}");
        }
    }

    #[test]
    fn only_the_detach_option_of_the_engine_in_a_simple_service_counts() {
        for (command, wanted) in [
            ("docker run --name a -d web", true),
            ("docker run -itdp 80 web", true),
            ("podman run --detach web", true),
            ("docker run -d=false -vdata:/data web -d", false),
            ("docker run -d web\nRemainAfterExit=yes", false),
            ("podman run -d web\nType=forking", false),
            ("sh -c 'docker run -d --name a web; docker wait a'", false),
        ] {
            let options = unit_options(&format!("[Service]\nExecStart={command}"));
            assert_eq!(detaches("web.service", &options), wanted, "{command}");
        }
    }
}
