//! Inspects, saves and loads images with Docker or Podman.

use std::io::Read;
use std::process::{Command, Stdio};

use anyhow::Context as _;
use corediscover_base::shell::command_line;
use corediscover_host::hint::{WithHint as _, causes, fault};
use corediscover_ssh::{Answer, Stream};

use super::archive::{Archive, Sink};
use super::saved::SavedImage;
use crate::Machine;
use crate::model::image::{Image, is_missing, loaded_name};
use crate::model::layers::Stock;

const DOCKER: &str = "docker";
const LIST_LAYERS: &str = include_str!("../scripts/list-layers.sh");
/// The exit status of env(1) for a program that is not installed.
const NOT_INSTALLED: i32 = 127;
/// The amount of an engine's messages that is kept, from their end.
const MESSAGE_BYTES_MAX: usize = 8 << 10;

/// Root's engine on a machine, or the operator's engine on the workstation.
#[derive(Clone, Copy)]
pub(crate) struct Engine<'a> {
    program: &'static str,
    machine: Option<&'a Machine>,
}

/// The result of looking for an image in all engines of a computer.
#[derive(Default)]
pub(crate) struct Lookup<'a> {
    /// The working engines, with the image that the reference names in each of them.
    pub(crate) engines: Vec<(Engine<'a>, Option<Image>)>,
    /// The errors of the engines that are installed, but do not work.
    pub(crate) errors: Vec<anyhow::Error>,
}

impl<'a> Lookup<'a> {
    /// Fails if the machine's first engine does not work, because the executor reports only that engine's images.
    pub(crate) fn on(machine: &'a Machine, reference: &str) -> anyhow::Result<Self> {
        machine.check_root()?;
        let mut lookup = Self::default();
        for engine in Engine::all(Some(machine)) {
            lookup.add(engine, reference)?;
            if lookup.engines.is_empty()
                && let Some(error) = lookup.errors.pop()
            {
                return Err(error).hint("start the container engine there, and push again");
            }
        }
        Ok(lookup)
    }

    fn add(&mut self, engine: Engine<'a>, reference: &str) -> anyhow::Result<()> {
        let output = engine.run(&["image", "inspect", "--", reference])?;
        if output.code != NOT_INSTALLED {
            match engine.parse_inspection(&output) {
                Ok(image) => self.engines.push((engine, image)),
                Err(error) => self.errors.push(error),
            }
        }
        Ok(())
    }
}

impl<'a> Engine<'a> {
    fn all(machine: Option<&'a Machine>) -> [Self; 2] {
        [DOCKER, "podman"].map(|program| Self { program, machine })
    }

    /// Finds an image on the workstation.
    pub(crate) fn find_local(reference: &str) -> anyhow::Result<(Self, Image)> {
        let mut lookup = Lookup::default();
        for engine in Self::all(None) {
            lookup.add(engine, reference)?;
            if let Some((_, Some(image))) = lookup.engines.last() {
                // Docker's containerd store describes only the platform of the computer that it runs on.
                if image.platform == "/" {
                    return Err(fault(
                        format!("cannot push {reference}: {} does not report its platform", engine.program),
                        "an image that was pulled for another architecture needs a tag of its own: build one from a \
                         Dockerfile with only a FROM line, with `docker build --platform`",
                    ));
                }
                return Ok((engine, image.clone()));
            }
        }
        if let Some(error) = lookup.errors.into_iter().next() {
            return Err(error.context(format!("cannot read the image {reference} on this computer")))
                .hint("check the name, that the engine runs, and that you may use it (Docker needs the group `docker`)");
        }
        Err(match lookup.engines.first() {
            Some((engine, _)) => fault(
                format!("this computer has no image {reference}"),
                format!("build or pull it first; `{} images` lists the local images", engine.program),
            ),
            None => fault(
                format!("cannot push {reference}: this computer has neither Docker nor Podman"),
                "run the command where the image was built; without an image, it copies between the machines",
            ),
        })
    }

    /// env(1) gives a missing program its own exit status, which sudo does not.
    fn remote_words<'w>(self, machine: &Machine, arguments: &[&'w str]) -> Vec<&'w str> {
        machine.words_as_root(&[&["env", self.program], arguments].concat())
    }

    fn run(self, arguments: &[&str]) -> anyhow::Result<Answer> {
        if let Some(machine) = self.machine {
            return machine.query_as_root(&[&["env", self.program], arguments].concat());
        }
        match Command::new(self.program).args(arguments).output() {
            Ok(output) => Ok(Answer {
                code: output.status.code().unwrap_or(-1),
                stdout: output.stdout,
                stderr: output.stderr,
            }),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                Ok(Answer { code: NOT_INSTALLED, stdout: Vec::new(), stderr: Vec::new() })
            }
            Err(error) => Err(error).with_context(|| format!("cannot run {}", self.program)),
        }
    }

    fn parse_inspection(self, output: &Answer) -> anyhow::Result<Option<Image>> {
        if output.code != 0 && is_missing(&output.errors()) {
            return Ok(None);
        }
        let command = format!("`{} image inspect`", self.program);
        output.expect_success(&command)?;
        Image::parse(&output.stdout)
            .map(Some)
            .with_context(|| format!("cannot parse the output of {command}"))
    }

    /// The id of the image `name`, if it has the wanted content.
    pub(crate) fn id_of(self, name: &str, wanted: &Image) -> anyhow::Result<Option<String>> {
        let found = self.parse_inspection(&self.run(&["image", "inspect", "--", name])?)?;
        Ok(found.filter(|found| found.has_content_of(wanted)).map(|found| found.id))
    }

    /// Gives `reference` to the image `name` if that image has the wanted content, and returns its id.
    pub(crate) fn tag(self, name: &str, reference: &str, wanted: &Image) -> anyhow::Result<Option<String>> {
        let Some(id) = self.id_of(name, wanted)? else { return Ok(None) };
        self.run(&["tag", "--", &id, reference])?.expect_success(&format!("`{} tag`", self.program))?;
        self.id_of(reference, wanted)
    }

    /// The layers on a machine. Podman opens the file of every layer, and so needs the whole archive.
    pub(crate) fn stock(self) -> Stock {
        let machine = self.machine.filter(|_| self.program == DOCKER);
        let output = machine.and_then(|machine| machine.query_as_root(&["sh", "-c", LIST_LAYERS]).ok());
        output.filter(|output| output.code == 0).map_or(Stock::Unknown, |output| Stock::parse(&output.text()))
    }

    /// Removes an image that cannot be used. The caller reports the cause.
    pub(crate) fn discard(self, name: &str) {
        drop(self.run(&["rmi", "--", name]));
    }

    pub(crate) fn save(
        self,
        reference: &str,
        image: &Image,
        progress: &dyn Fn(u64),
    ) -> anyhow::Result<SavedImage> {
        let arguments = ["save", "--", reference];
        progress(0);
        let archive = SavedImage::create(&image.layers, |store| {
            let mut sink = |chunk: &[u8]| store(chunk).map(|()| progress(chunk.len() as u64));
            let mut stderr = Vec::new();
            let code = if let Some(machine) = self.machine {
                let words = self.remote_words(machine, &arguments);
                machine.connection.run_streaming(&words, &[], None, &mut |stream, chunk| {
                    if stream == Stream::Stdout {
                        return sink(chunk);
                    }
                    keep_end(&mut stderr, chunk);
                    Ok(())
                })?
            } else {
                stream_local(Command::new(self.program).args(arguments), &mut sink, &mut stderr)?
            };
            let output = Answer { stdout: Vec::new(), stderr, code };
            output.expect_success(&format!("`{} save`", self.program)).map(drop)
        });
        archive.with_context(|| format!("cannot save {reference}"))
    }

    /// Loads an archive on a machine, checks that `reference` then has the wanted content, and returns its id.
    pub(crate) fn load(
        self,
        archive: &Archive,
        reference: &str,
        wanted: &Image,
        progress: &(dyn Fn(u64) + Sync),
    ) -> anyhow::Result<String> {
        let machine = self.machine.context("images are loaded only on machines")?;
        let command = command_line(&self.remote_words(machine, &["load", "--quiet"]));
        let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
        let code = archive.stream(progress, |input| {
            machine.connection.follow_with_input(&command, input, &mut |stream, chunk| {
                keep_end(if stream == Stream::Stdout { &mut stdout } else { &mut stderr }, chunk);
                Ok(())
            })
        })?;
        let messages = String::from_utf8_lossy(&[stdout, stderr].concat()).trim().to_owned();
        let name = loaded_name(&messages).unwrap_or(reference);
        // With the containerd store, Docker keeps the tag and exits with status 0 if it cannot unpack the layers.
        let is_unusable = messages.contains("Error unpacking image");
        if is_unusable {
            self.discard(name);
        }
        match code {
            Ok(0) if !is_unusable => {}
            Ok(_) => return Err(self.load_failure(&messages)),
            Err(error) if messages.is_empty() => return Err(error),
            // An engine that stops reading can look like a lost connection, but its output may also be only a warning.
            Err(error) => return Err(self.load_failure(&format!("{messages}; {}", causes(&error)))),
        }
        if let Some(id) = self.id_of(reference, wanted)? {
            return Ok(id);
        }
        // Podman saves `web` as `localhost/web`, which is a different name for Docker.
        self.tag(name, reference, wanted)?
            .with_context(|| {
                format!("after `{} load`, the image does not have the expected content", self.program)
            })
            .hint("if the image was rebuilt or pushed by someone else meanwhile, push it again")
    }

    fn load_failure(self, messages: &str) -> anyhow::Error {
        let program = self.program;
        let advice = if messages.to_lowercase().contains("no space left") {
            format!(
                "free disk space there (see `{program} system df`), and push again; loading needs twice the image's size"
            )
        } else {
            format!("check `{program} info` and the free disk space there, and push again")
        };
        fault(format!("`{program} load` failed: {messages}"), advice)
    }
}

fn keep_end(kept: &mut Vec<u8>, chunk: &[u8]) {
    kept.extend_from_slice(chunk);
    kept.drain(..kept.len().saturating_sub(MESSAGE_BYTES_MAX));
}

/// Passes a program's output to `sink`, and returns its exit status.
fn stream_local(command: &mut Command, sink: Sink<'_>, errors: &mut Vec<u8>) -> anyhow::Result<i32> {
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let (stdout, stderr) =
        child.stdout.take().zip(child.stderr.take()).context("the engine has no output")?;
    let copied = std::thread::scope(|scope| {
        scope.spawn(|| {
            copy(stderr, &mut |chunk| {
                keep_end(errors, chunk);
                Ok(())
            })
        });
        copy(stdout, sink).inspect_err(|_| drop(child.kill()))
    });
    let status = child.wait()?;
    copied?;
    status.code().with_context(|| format!("the engine was stopped by {status}"))
}

fn copy(mut source: impl Read, sink: Sink<'_>) -> anyhow::Result<()> {
    let mut chunk = vec![0; 64 << 10];
    loop {
        match source.read(&mut chunk)? {
            0 => return Ok(()),
            count => sink(&chunk[..count])?,
        }
    }
}
