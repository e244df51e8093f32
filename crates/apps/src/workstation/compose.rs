//! Runs Compose, which merges the files, replaces the variables and builds the images.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context as _;
use corediscover_host::bounded;
use corediscover_host::files::read_at_most;
use corediscover_host::hint::{WithHint as _, fault};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::model::Problem;
use crate::model::compose::{Project, Service, unescaped, without_parents};

const FILE_NAMES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const FILE_VARIABLE: &str = "COMPOSE_FILE";
const NAME_VARIABLE: &str = "COMPOSE_PROJECT_NAME";
const PLATFORM_VARIABLE: &str = "DOCKER_DEFAULT_PLATFORM";
/// The size of a project as Compose prints it.
const OUTPUT_BYTES_MAX: usize = 16 << 20;

/// Compose's flags that select a project.
#[derive(Debug, Clone, Default)]
pub struct ProjectOptions {
    pub files: Vec<PathBuf>,
    pub name: Option<String>,
    pub env_files: Vec<PathBuf>,
    pub profiles: Vec<String>,
    pub directory: Option<PathBuf>,
}

pub struct Compose<'a> {
    program: &'static [&'static str],
    options: &'a ProjectOptions,
    working_directory: PathBuf,
    /// The file `-`, which each call of Compose reads again.
    input: Vec<u8>,
}

impl<'a> Compose<'a> {
    pub fn find(options: &'a ProjectOptions) -> anyhow::Result<Self> {
        let is_usable = |program: &&[&str]| {
            let output = Command::new(program[0])
                .args(&program[1..])
                .args(["version", "--short"])
                .stdin(Stdio::null())
                .output();
            output.is_ok_and(|output| output.status.success() && !output.stdout.starts_with(b"1."))
        };
        let programs: [&[&str]; 2] = [&["docker", "compose"], &["docker-compose"]];
        let program = programs.into_iter().find(is_usable).ok_or_else(|| {
            fault(
                "Docker Compose 2 or later is not installed on this computer",
                "install Docker's package docker-compose-plugin, or docker-compose from Debian 13 or Homebrew. \
                 The machines do not need it",
            )
        })?;
        let reads_input = options.files.iter().any(|file| file == Path::new("-"));
        let input =
            if reads_input { bounded::read_from(io::stdin(), bounded::INPUT_BYTES_MAX)? } else { Vec::new() };
        let working_directory = std::env::current_dir().context("cannot find the current directory")?;
        Ok(Self { program, options, working_directory, input })
    }

    fn command(&self, options: &ProjectOptions, arguments: &[&str]) -> Command {
        let ProjectOptions { files, name, env_files, profiles, directory } = options;
        let mut command = Command::new(self.program[0]);
        // With the shell's value, Compose would print paths with unresolved links.
        command
            .args(&self.program[1..])
            .current_dir(&self.working_directory)
            .env("PWD", &self.working_directory);
        let mut add = |flag: &str, values: Vec<OsString>| {
            command.args(values.iter().flat_map(|value| [flag.as_ref(), value.as_os_str()]));
        };
        add("--file", files.iter().map(Into::into).collect());
        add("--project-name", name.iter().map(Into::into).collect());
        add("--env-file", env_files.iter().map(Into::into).collect());
        add("--profile", profiles.iter().map(Into::into).collect());
        add("--project-directory", directory.iter().map(Into::into).collect());
        command.args(arguments).stdin(Stdio::piped());
        command
    }

    /// Returns the output and the warnings.
    fn config(
        &self,
        options: &ProjectOptions,
        flags: &[&str],
        input: &[u8],
    ) -> anyhow::Result<(String, String)> {
        let mut command = self.command(options, &[&["config"], flags].concat());
        let output = run(command.stdout(Stdio::piped()).stderr(Stdio::piped()), input)?;
        let errors = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        if !output.status.success() {
            let advice = if errors.contains("no configuration file provided") {
                "run the command in the directory of compose.yaml, or name the file with -f"
            } else {
                "correct the file; `docker compose config` shows the same error"
            };
            return Err(fault(format!("Compose cannot read the project: {errors}"), advice));
        }
        if output.stdout.len() > OUTPUT_BYTES_MAX {
            return Err(fault("a project is limited to 16 MiB", "move large values into the images"));
        }
        Ok((unescaped(&String::from_utf8_lossy(&output.stdout)), errors))
    }

    pub fn project_name(&self) -> anyhow::Result<String> {
        let (json, _) = self.config(self.options, &["--format=json"], &self.input)?;
        Ok(parse::<Named>(&json)?.name)
    }

    /// The inner result has the values that Compose has accepted, but that we cannot use. `notes` are for the operator.
    pub fn project(&self, notes: &mut Vec<String>) -> anyhow::Result<Result<Project, Vec<Problem>>> {
        let config = |flags: &[&str]| self.config(self.options, flags, &self.input);
        let (json, probed) = std::thread::scope(|scope| {
            let probed = scope.spawn(|| self.probe_defaults());
            (
                config(&["--format=json"]),
                probed.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
            )
        });
        let ((json, warnings), probed) = (json?, probed?);
        let warnings: BTreeSet<String> = warnings.lines().map(message_of).collect();
        notes.extend(warnings.iter().map(|warning| format!("note: Compose: {warning}")));
        let (options, directory) = self.locate(&probed);
        // Without path resolution, Compose finds an `env_file` only from the project's directory.
        let there = Compose {
            program: self.program,
            options: &options,
            working_directory: directory.clone(),
            input: Vec::new(),
        };
        let (yaml, _) = there.config(&options, &["--no-path-resolution"], &self.input).or_else(|_| {
            notes.push(
                "note: Compose cannot print the paths of this project as they are written, so all bind mounts \
                 outside the project's directory refer to the machines".to_owned(),
            );
            config(&[])
        })?;
        // The parser's own message would quote the file, which has secrets.
        let yaml =
            serde_saphyr::from_str(&yaml).ok().context("cannot parse the YAML that Compose has printed")?;
        // The short syntax creates its source, and Compose prints the key only if that is not its default.
        let requires_sources = probed.volumes.iter().any(|mount| mount.bind.create_host_path == Some(true));
        let mut project = Project::new(&directory, parse(&json)?, &yaml);
        if let Ok(project) = &mut project {
            project.requires_sources = requires_sources;
        }
        Ok(project)
    }

    /// Lets Compose complete a service that has these variables, which may be in `.env`, and one bind mount.
    fn probe<'n>(
        &self,
        options: &ProjectOptions,
        variables: impl IntoIterator<Item = &'n str>,
    ) -> anyhow::Result<Service> {
        let environment: BTreeSet<&str> = variables.into_iter().collect();
        let service = json!({"image": "none", "environment": environment, "volumes": ["/source:/target"]});
        let file = json!({"name": "probe", "services": {"probe": service}});
        let options = ProjectOptions { files: vec!["-".into()], ..options.clone() };
        let (json, _) = self.config(&options, &["--format=json"], file.to_string().as_bytes())?;
        Ok(parse::<Probed>(&json)?.services.remove("probe").unwrap_or_default())
    }

    fn probe_defaults(&self) -> anyhow::Result<Service> {
        // With `--file`, the `.env` of the working directory does not belong to the project.
        let mut options = self.options.clone();
        if !options.files.is_empty() {
            options.directory = Some(self.directory(&options));
        }
        self.probe(&options, [FILE_VARIABLE])
    }

    /// Returns flags that select the same files from any working directory, and the project's directory.
    fn locate(&self, probed: &Service) -> (ProjectOptions, PathBuf) {
        let mut options = self.options.clone();
        let listed = variable(probed, FILE_VARIABLE).unwrap_or_default();
        let is_listed = options.files.is_empty() && !listed.is_empty();
        if is_listed {
            options.files = std::env::split_paths(listed).collect();
        }
        let directory = self.directory(&options);
        if options.env_files.is_empty() {
            let names = std::env::var("COMPOSE_ENV_FILES").unwrap_or_default();
            options.env_files = names.split_terminator(',').map(PathBuf::from).collect();
        }
        // In this case, Compose also reads the `.env` of the working directory, which takes precedence.
        if is_listed && options.env_files.is_empty() && options.directory.is_none() {
            let files = [&directory, &self.working_directory].map(|parent| parent.join(".env"));
            options.env_files = files.into_iter().filter(|file| file.is_file()).collect();
        }
        let paths = options.files.iter_mut().chain(&mut options.env_files);
        for path in paths.filter(|path| path.as_os_str() != "-") {
            *path = self.working_directory.join(&path);
        }
        (ProjectOptions { directory: Some(directory.clone()), ..options }, directory)
    }

    /// The directory against which Compose resolves relative paths.
    fn directory(&self, options: &ProjectOptions) -> PathBuf {
        let of_first_file = || Some(options.files.first()?.parent()?.to_owned());
        let has_file = |directory: &&Path| FILE_NAMES.iter().any(|name| directory.join(name).exists());
        let found = || self.working_directory.ancestors().find(has_file).map(Path::to_owned);
        let directory = options.directory.clone().or_else(of_first_file).or_else(found);
        without_parents(&self.working_directory.join(directory.unwrap_or_default()))
    }

    /// Whether the project has its name only from its directory, which unrelated projects may share.
    pub fn is_named_after_directory(&self) -> anyhow::Result<bool> {
        if self.options.name.is_some() {
            return Ok(false);
        }
        let (options, directory) = self.locate(&self.probe_defaults()?);
        // Compose sets the variable for its own files, so the probe's own name means that the operator has not set it.
        let probed = self.probe(&options, [NAME_VARIABLE])?;
        let is_set = variable(&probed, NAME_VARIABLE).is_some_and(|name| !["", "probe"].contains(&name));
        let has_name = |content: &[u8]| {
            let text = String::from_utf8_lossy(content);
            let mut keys =
                text.trim_start_matches('\u{feff}').lines().filter_map(|line| line.split_once(':'));
            keys.any(|(key, _)| key.trim_end().trim_matches(['{', '"', '\'']) == "name")
        };
        let defaults = FILE_NAMES.iter().map(|name| directory.join(name));
        let files = if options.files.is_empty() { defaults.collect() } else { options.files };
        let mut contents =
            files.iter().filter_map(|file| read_at_most(file, OUTPUT_BYTES_MAX as u64).ok()?);
        Ok(!(is_set || has_name(&self.input) || contents.any(|content| has_name(&content))))
    }

    /// The variables that secrets and configs name.
    pub fn variables(&self, project: &Project) -> anyhow::Result<BTreeMap<String, String>> {
        let definitions = project.secrets.values().chain(project.configs.values());
        let names: Vec<&str> =
            definitions.filter_map(|definition| definition.environment.as_deref()).collect();
        if names.is_empty() {
            return Ok(BTreeMap::new());
        }
        let (options, _) = self.locate(&self.probe_defaults()?);
        let variables = self.probe(&options, names)?.environment.into_iter();
        Ok(variables.filter_map(|(name, value)| Some((name, value?))).collect())
    }

    /// Compose's output goes to standard error, so that it does not mix with JSON.
    pub fn build(&self, services: &[&str], pull: bool, default_platform: Option<&str>) -> anyhow::Result<()> {
        let flags: &[&str] = if pull { &["build", "--pull", "--"] } else { &["build", "--"] };
        let mut command = self.command(self.options, &[flags, services].concat());
        // An attestation would give an unchanged image a new id.
        command.env("BUILDX_NO_DEFAULT_ATTESTATIONS", "1").stdout(io::stderr());
        command.envs(default_platform.map(|platform| (PLATFORM_VARIABLE, platform)));
        if run(&mut command, &self.input)?.status.success() {
            return Ok(());
        }
        let advice = match default_platform {
            Some(platform) => format!(
                "see its output above; `{PLATFORM_VARIABLE}={platform} docker compose build` repeats it. \
                 \"exec format error\" means that Docker needs QEMU, as from the package qemu-user-static"
            ),
            None => "see its output above; `docker compose build` repeats it".to_owned(),
        };
        Err(fault("the build has failed", advice))
    }

    /// The user's platform for the services that name none, which may be in `.env`.
    pub fn default_platform(&self) -> anyhow::Result<Option<String>> {
        let (options, _) = self.locate(&self.probe_defaults()?);
        let probed = self.probe(&options, [PLATFORM_VARIABLE])?;
        Ok(variable(&probed, PLATFORM_VARIABLE).filter(|platform| !platform.is_empty()).map(str::to_owned))
    }
}

fn run(command: &mut Command, input: &[u8]) -> anyhow::Result<std::process::Output> {
    let mut child = command.spawn().context("cannot run Compose")?;
    let pipe = child.stdin.take();
    std::thread::scope(|scope| {
        // If Compose exits without reading, its own error is the one to report.
        scope.spawn(|| pipe.map(|mut pipe| pipe.write_all(input)));
        child.wait_with_output().context("cannot run Compose")
    })
}

#[derive(Deserialize)]
struct Named {
    #[serde(default)]
    name: String,
}

#[derive(Deserialize)]
struct Probed {
    services: BTreeMap<String, Service>,
}

fn variable<'s>(service: &'s Service, name: &str) -> Option<&'s str> {
    service.environment.get(name)?.as_deref()
}

fn parse<T: DeserializeOwned>(json: &str) -> anyhow::Result<T> {
    serde_json::from_str(json)
        .context("cannot parse the output of `docker compose config`")
        .hint("upgrade Compose")
}

/// The text of a line in the format `time="…" level=warning msg="…"`.
fn message_of(line: &str) -> String {
    let quoted = line.split_once(" msg=").map(|(_, message)| message);
    quoted.and_then(|message| serde_json::from_str(message).ok()).unwrap_or_else(|| line.to_owned())
}
