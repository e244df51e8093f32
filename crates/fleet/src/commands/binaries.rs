//! The binaries that `fleet up` and `fleet down` can upload, at most one for each architecture.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_base::architecture::Architecture;
use corediscover_host::bounded;
use corediscover_host::console::Console;
use corediscover_host::hint::{WithHint as _, fault};

use crate::Machine;

/// Path of the running binary.
const OWN_BINARY: &str = "/proc/self/exe";

pub(super) struct Binary {
    content: Vec<u8>,
    /// The argument of `--binary`; `None` for the running binary.
    pub(super) named: Option<PathBuf>,
}

impl Binary {
    pub(super) fn content(&self) -> &[u8] {
        &self.content
    }
}

pub(super) struct Binaries(BTreeMap<Architecture, Binary>);

impl Binaries {
    /// Reads the files of `--binary`, and the running binary unless one of them has its architecture.
    pub(super) fn read(paths: &[PathBuf]) -> anyhow::Result<Self> {
        let mut binaries: BTreeMap<Architecture, Binary> = BTreeMap::new();
        for path in paths {
            let content = read(path)?;
            let architecture = Architecture::of_elf(&content)
                .with_context(|| format!("cannot use {} as the binary", path.display()))
                .hint("pass a release binary with --binary")?;
            let earlier = binaries.insert(architecture, Binary { content, named: Some(path.clone()) });
            if let Some(other) = earlier.and_then(|binary| binary.named).filter(|other| other != path) {
                return Err(fault(
                    format!(
                        "{} and {} are both binaries for {architecture}",
                        other.display(),
                        path.display()
                    ),
                    "pass --binary once for each architecture",
                ));
            }
        }
        let own = std::env::consts::ARCH.parse::<Architecture>().ok();
        if let Some(own) = own.filter(|own| !binaries.contains_key(own)) {
            binaries.insert(own, Binary { content: read(Path::new(OWN_BINARY))?, named: None });
        }
        Ok(Self(binaries))
    }

    /// The binary for the machine's architecture.
    pub(super) fn of(&self, machine: &Machine) -> Option<&Binary> {
        self.0.get(&architecture_of(machine)?)
    }

    /// The content of the machine's binary. It is empty if there is none, which [`Binaries::require`] rules out
    /// for the machines that get an upload.
    pub(super) fn content_for(&self, machine: &Machine) -> &[u8] {
        self.of(machine).map_or_default(|binary| binary.content.as_slice())
    }

    /// Checks that there is a binary for each of these machines.
    pub(super) fn require<'a>(&self, machines: impl Iterator<Item = &'a Machine>) -> anyhow::Result<()> {
        let mut missing: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for machine in machines.filter(|machine| self.of(machine).is_none()) {
            missing
                .entry(machine.survey.architecture.as_str())
                .or_default()
                .push(machine.target.name.as_str());
        }
        if missing.is_empty() {
            return Ok(());
        }
        let (mut problems, mut fixes) = (Vec::new(), Vec::new());
        for (architecture, names) in missing {
            let names = names.join(", ");
            problems.push(format!("there is no binary for {architecture}, the architecture of {names}"));
            fixes.push(match architecture.parse::<Architecture>() {
                Ok(architecture) => format!(
                    "add `--binary FILE` with the release binary for {architecture}, which `make release \
                     ARCH={architecture}` builds"
                ),
                Err(_) => format!("leave out {names}, because only x86_64 and aarch64 are supported, with a 64-bit operating system"),
            });
        }
        Err(fault(format!("nothing was changed: {}", problems.join("; ")), fixes.join("; ")))
    }

    /// Reports the files of `--binary` that fit no machine. It is an error if no file fits, because the running
    /// binary would then be installed in place of the one that the user meant.
    pub(super) fn check_used(&self, machines: &[Machine], output: &mut dyn Console) -> anyhow::Result<()> {
        let (mut unused, mut is_any_used) = (Vec::new(), false);
        for (architecture, binary) in &self.0 {
            let Some(path) = &binary.named else { continue };
            if machines.iter().any(|machine| architecture_of(machine) == Some(*architecture)) {
                is_any_used = true;
            } else {
                unused.push(format!(
                    "{} is for {architecture}, but no machine has that architecture",
                    path.display()
                ));
            }
        }
        if unused.is_empty() {
            return Ok(());
        }
        let unused = unused.join("; ");
        if !is_any_used {
            return Err(fault(
                format!("nothing was changed: {unused}"),
                "pass a binary for the architecture that `uname -m` prints on the machines, or omit --binary",
            ));
        }
        output.note(&unused);
        Ok(())
    }
}

fn architecture_of(machine: &Machine) -> Option<Architecture> {
    machine.survey.architecture.parse().ok()
}

fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    bounded::read_bulk(path)
        .with_context(|| format!("cannot read the binary {}", path.display()))
        .hint("use --binary to choose the file to install")
}
