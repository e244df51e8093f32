//! Tests that `packaging/release/cargo` builds the shipped binary only with a compiler that passes its check. Shell scripts
//! stand in for the toolchains, because the result must not depend on the Rust that is installed.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use corediscover_host::files::write_atomic;

use crate::support::{bare_command, decode_output};

/// A copy of the script in its own directory, and a `PATH` without rustup and micromamba.
struct Builder(tempfile::TempDir);

impl Builder {
    fn new(miscompiles: bool) -> Self {
        let builder = Self(tempfile::tempdir().unwrap());
        builder.write("packaging/release/cargo", include_str!("../../packaging/release/cargo"));
        builder.toolchain("own", miscompiles);
        for tool in ["bash", "chmod", "dirname", "getconf", "mkdir", "mktemp", "rm", "sort", "uname"] {
            let mut paths = ["/usr/bin", "/bin"].into_iter().map(|dir| Path::new(dir).join(tool));
            symlink(paths.find(|path| path.exists()).unwrap(), builder.path("own/bin").join(tool)).unwrap();
        }
        builder
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, script: &str) {
        let path = self.path(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        write_atomic(&path, script.as_bytes(), 0o755).unwrap();
    }

    /// Adds a `rustc` whose programs fail if it `miscompiles`, and a `cargo` that prints the compiler it would use.
    fn toolchain(&self, name: &str, miscompiles: bool) {
        let program = format!("#!/bin/sh\\nexit {}\\n", u8::from(miscompiles));
        let compile = format!("printf '{program}' >\"$4\" && chmod +x \"$4\"");
        let rustc = format!("#!/bin/sh\nif [ $1 = --version ]; then echo rustc {name}; else {compile}; fi\n");
        self.write(&format!("{name}/bin/rustc"), &rustc);
        self.write(&format!("{name}/bin/cargo"), "#!/bin/sh\nexec \"$RUSTC\" --version\n");
    }

    /// Adds a `rustup` that has the toolchain `fallback`.
    fn with_rustup(self, miscompiles: bool) -> Self {
        self.toolchain("fallback", miscompiles);
        self.write("own/bin/rustup", "#!/bin/sh\n[ $1 != run ] || echo \"$PWD/fallback\"\n");
        self
    }

    fn build(&self, profile: &str) -> (i32, String, String) {
        let triple = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
        let mut command = bare_command("/bin/bash");
        command.arg(self.path("packaging/release/cargo")).args([&triple, profile]);
        decode_output(&command.env("PATH", self.path("own/bin")).output().unwrap())
    }
}

#[test]
fn dist_is_built_with_the_users_compiler_if_it_passes_the_check() {
    let builder = Builder::new(false).with_rustup(false);
    assert_eq!(builder.build("dist"), (0, "rustc own\n".to_owned(), String::new()));
}

#[test]
fn only_dist_is_built_with_the_fallback_if_the_users_compiler_fails_the_check() {
    let builder = Builder::new(true).with_rustup(false);
    let (code, stdout, stderr) = builder.build("dist");
    assert_eq!((code, stdout.as_str()), (0, "rustc fallback\n"), "{stderr}");
    assert!(stderr.starts_with("warning: rustc own miscompiles"), "{stderr}");
    assert_eq!(builder.build("release"), (0, "rustc own\n".to_owned(), String::new()));
}

#[test]
fn dist_is_not_built_without_a_compiler_that_passes_the_check() {
    for (builder, error) in [
        (Builder::new(true), "cannot be installed without rustup or micromamba"),
        (Builder::new(true).with_rustup(true), "also miscompiles"),
    ] {
        let (code, stdout, stderr) = builder.build("dist");
        assert_eq!((code, stdout.as_str()), (1, ""), "{stderr}");
        assert!(stderr.contains(error) && stderr.contains("\nhint: "), "{stderr}");
    }
}
