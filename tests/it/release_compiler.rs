//! Tests that `packaging/release/cargo` builds the shipped binary only with a compiler that passes its check. Shell scripts
//! stand in for the toolchain, because the result must not depend on the Rust that is installed.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use corediscover_host::files::write_atomic;

use crate::support::{bare_command, decode_output};

/// A copy of the script in its own directory, and a `PATH` without rustup.
struct Builder(tempfile::TempDir);

impl Builder {
    fn new(miscompiles: bool) -> Self {
        let builder = Self(tempfile::tempdir().unwrap());
        builder.write("packaging/release/cargo", include_str!("../../packaging/release/cargo"));
        builder.toolchain(miscompiles);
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
    fn toolchain(&self, miscompiles: bool) {
        let program = format!("#!/bin/sh\\nexit {}\\n", u8::from(miscompiles));
        let compile = format!("printf '{program}' >\"$4\" && chmod +x \"$4\"");
        let rustc = format!("#!/bin/sh\nif [ $1 = --version ]; then echo rustc own; else {compile}; fi\n");
        self.write("own/bin/rustc", &rustc);
        self.write("own/bin/cargo", "#!/bin/sh\nexec \"$RUSTC\" --version\n");
    }

    fn build(&self, profile: &str) -> (i32, String, String) {
        let triple = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
        let mut command = bare_command("/bin/bash");
        command.arg(self.path("packaging/release/cargo")).args([&triple, profile]);
        decode_output(&command.env("PATH", self.path("own/bin")).output().unwrap())
    }
}

#[test]
fn dist_is_built_with_a_compiler_that_passes_the_check() {
    assert_eq!(Builder::new(false).build("dist"), (0, "rustc own\n".to_owned(), String::new()));
}

#[test]
fn only_dist_is_refused_if_the_compiler_fails_the_check() {
    let builder = Builder::new(true);
    let (code, stdout, stderr) = builder.build("dist");
    assert_eq!((code, stdout.as_str()), (1, ""), "{stderr}");
    assert!(stderr.starts_with("error: rustc own miscompiles") && stderr.contains("\nhint: "), "{stderr}");
    assert_eq!(builder.build("release"), (0, "rustc own\n".to_owned(), String::new()));
}
