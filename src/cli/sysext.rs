//! `corediscover sysext`: writes the directory tree of a systemd system extension that contains the binary.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_base::architecture::Architecture;
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_provision::Program;
use corediscover_provision::model::draft::Draft;
use corediscover_provision::model::format::Format;
use corediscover_provision::model::sysext::{BINARY_FILE, Host, NAME, sysext};

use super::spec_args::{Request, SpecArgs, write_files};
use super::{EXIT_SUCCESS, Output};

/// File mode of executables.
const MODE_PROGRAM: u32 = 0o755;

/// Arguments of `sysext`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Output directory; created if it does not exist.
    #[arg(long, value_name = "DIR", required_unless_present = "print_spec")]
    out: Option<PathBuf>,
    /// Target system: `flatcar`, `ID=SYSEXT_LEVEL` with the values from another system's os-release, or
    /// `_any` (needs systemd 252).
    #[arg(long, value_name = "SYSTEM", default_value = "flatcar")]
    system: Host,
    /// Binary to put into the extension, which then only works on that binary's architecture [default: this
    /// one].
    #[arg(long, value_name = "FILE", conflicts_with_all = ["no_binary", "print_spec"])]
    program: Option<PathBuf>,
    /// Do not copy this binary into the tree.
    #[arg(long)]
    no_binary: bool,
    #[command(flatten)]
    spec: SpecArgs,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let request =
        args.spec.request_checked(Format::Sysext, Draft::default(), output, |job, key_source| {
            let published = args.out.as_deref().and_then(|tree| key_source.within(tree));
            match published {
                Some(path) if job.spec.needs_key() => Err(fault(
                    format!(
                        "the cluster key {} would become part of the image, which every user can read",
                        path.display()
                    ),
                    "pass a directory to --out that contains nothing else, such as `--out corediscover`",
                )),
                _ => Ok(()),
            }
        })?;
    if let (Request::Make(made), Some(out)) = (request, args.out) {
        let architecture = match &args.program {
            Some(path) => {
                Some(Program::open(path.clone())?.architecture().hint("pass a release binary to --program")?)
            }
            // An earlier run may have left a binary in the tree.
            None if args.no_binary => {
                fs::read(out.join(BINARY_FILE)).ok().and_then(|binary| Architecture::of_elf(&binary).ok())
            }
            None => std::env::consts::ARCH.parse::<Architecture>().ok(),
        };
        write_files(&out, &made, sysext(&made.spec, &args.system, architecture)?, output)?;
        if !args.no_binary {
            output.data(&format!("{}\n", copy_binary(args.program, &out)?.display()))?;
        }
        output.note(&format!(
            "note: `mksquashfs {} {NAME}.raw -all-root -noappend` builds an image for /etc/extensions; \
             alternatively, install the directory itself as /etc/extensions/{NAME}",
            out.display()
        ));
        made.note_etcd(output);
    }
    Ok(EXIT_SUCCESS)
}

/// Copies `program`, or else the running binary, into the tree, under a temporary name until the copy is complete.
fn copy_binary(program: Option<PathBuf>, out: &Path) -> anyhow::Result<PathBuf> {
    let program =
        program.map_or_else(std::env::current_exe, Ok).context("cannot find the path of this binary")?;
    let target = out.join(BINARY_FILE);
    let unfinished = target.with_extension("new");
    let copy = || -> std::io::Result<()> {
        fs::create_dir_all(target.parent().unwrap_or(out))?;
        fs::copy(&program, &unfinished)?;
        fs::set_permissions(&unfinished, fs::Permissions::from_mode(MODE_PROGRAM))?;
        fs::rename(&unfinished, &target)
    };
    copy()
        .with_context(|| format!("cannot copy {} to {}", program.display(), target.display()))
        .hint("choose another directory with --out, or omit the binary with --no-binary")?;
    Ok(target)
}
