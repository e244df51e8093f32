//! Tests the cache of `.ci/run` (`tests/cache.sh`) with Cargo and a small package.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, SystemTime};

use corediscover::host::files::{MODE_PUBLIC, write_atomic};

use crate::support::said;

/// The steps of `.ci/run` that use the cache, followed by a build.
const SCRIPT: &str = r#"
    set -euo pipefail
    source "$0"
    open_cache >&2
    [ -z "$COREDISCOVER_CACHE" ] || remove_other_checkouts_crates
    cargo run --offline"#;

/// A directory with a checkout and the user's cache directory.
struct Home(tempfile::TempDir);

impl Home {
    fn with_checkout(output: &str) -> Self {
        let home = Self(tempfile::tempdir().unwrap());
        home.check_out(output);
        home
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Writes a package that prints `output`. Its files are older than any build, so Cargo does not notice a change.
    fn check_out(&self, output: &str) {
        fs::create_dir_all(self.path("checkout/src")).unwrap();
        let manifest = "[package]\nname = \"example\"\nedition = \"2024\"\n[workspace]\n";
        let main = format!("fn main() {{ print!({output:?}) }}");
        for (name, content) in [("Cargo.toml", manifest), ("src/main.rs", &main)] {
            let path = self.path("checkout").join(name);
            write_atomic(&path, content.as_bytes(), MODE_PUBLIC).unwrap();
            File::open(path).unwrap().set_modified(SystemTime::now() - Duration::from_hours(1)).unwrap();
        }
    }

    /// Builds and runs the package, asserts that it prints `output`, and returns the log.
    #[track_caller]
    fn run(&self, cache: Option<&str>, output: &str) -> String {
        let mut command = Command::new("bash");
        command.args(["-c", SCRIPT, concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cache.sh")]);
        for name in ["COREDISCOVER_CACHE", "CARGO_BUILD_BUILD_DIR", "CARGO_TARGET_DIR"] {
            command.env_remove(name);
        }
        command.envs(cache.map(|directory| ("COREDISCOVER_CACHE", directory)));
        command.env("XDG_CACHE_HOME", self.path("cache")).env("PROFILE", "release");
        // `make test-it` runs as root, which must not leave files in the user's Cargo directory.
        command.env("CARGO_HOME", self.path("cargo"));
        let (code, stdout, stderr) = said(&command.current_dir(self.path("checkout")).output().unwrap());
        assert_eq!((code, stdout.as_str()), (0, output), "{stderr}");
        stderr
    }
}

#[test]
fn compiled_crates_are_reused_only_by_the_checkout_that_built_them() {
    let home = Home::with_checkout("first");
    assert!(home.run(None, "first").contains("Compiling"));
    assert!(home.path("cache/corediscover-ci/build/debug/deps").is_dir());
    assert!(!home.run(None, "first").contains("Compiling"));

    fs::remove_dir_all(home.path("checkout")).unwrap();
    home.check_out("second");
    home.run(None, "second");
}

#[test]
fn run_continues_without_a_cache_that_is_turned_off_unwritable_or_locked() {
    let home = Home::with_checkout("built");
    home.run(Some(""), "built");
    assert!(!home.path("cache").exists());
    assert!(
        home.run(Some("Cargo.toml/cache"), "built").contains("warning: cannot write to Cargo.toml/cache")
    );

    let cache = home.path("cache/corediscover-ci");
    fs::create_dir_all(&cache).unwrap();
    let lock = File::create(cache.join("lock")).unwrap();
    lock.lock().unwrap();
    assert!(home.run(None, "built").contains("warning: another process holds"));
    assert!(!cache.join("build").exists());
}
