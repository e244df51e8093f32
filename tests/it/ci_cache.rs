//! Tests the cache of `.ci/run` (`tests/cache.sh` and `tests/cached`) with Cargo and a small package.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, SystemTime};

use corediscover_host::files::{MODE_PUBLIC, write_atomic};

use crate::support::decode_output;

/// The steps of `.ci/run` that use the cache, followed by both kinds of build.
const SCRIPT: &str = r#"
    set -euo pipefail
    source "$0"
    open_cache >&2
    [ -z "$COREDISCOVER_CACHE" ] || remove_own_crates
    cargo run --offline
    "$(dirname "$0")/cached" cargo run --offline --release --target "$(uname -m)-unknown-linux-gnu""#;

const MANIFEST: &str = "
    package = { name = 'example', edition = '2024' }
    dependencies.dependency.path = 'DEPENDENCY'";

/// A directory with a checkout, its dependency, and the user's cache directory.
struct Home(tempfile::TempDir);

impl Home {
    fn with_checkout(output: &str) -> Self {
        let home = Self(tempfile::tempdir().unwrap());
        home.write("dependency/Cargo.toml", "[package]\nname = 'dependency'\nedition = '2024'");
        home.write("dependency/src/lib.rs", "");
        home.write(
            "checkout/Cargo.toml",
            &MANIFEST.replace("DEPENDENCY", home.path("dependency").to_str().unwrap()),
        );
        home.set_output(output);
        home
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Writes a file that is older than any build, so that Cargo does not notice a change.
    fn write(&self, name: &str, content: &str) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        write_atomic(&path, content.as_bytes(), MODE_PUBLIC).unwrap();
        File::open(path).unwrap().set_modified(SystemTime::now() - Duration::from_hours(1)).unwrap();
    }

    fn set_output(&self, output: &str) {
        self.write("checkout/src/main.rs", &format!("fn main() {{ print!({output:?}) }}"));
    }

    /// Builds and runs the package, asserts that both builds print `output`, and returns the log.
    #[track_caller]
    fn run(&self, cache: Option<&str>, output: &str) -> String {
        let mut command = Command::new("bash");
        command.args(["-c", SCRIPT, concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cache.sh")]);
        for name in ["COREDISCOVER_CACHE", "CARGO_BUILD_BUILD_DIR", "CARGO_TARGET_DIR", "CARGO_TERM_QUIET"] {
            command.env_remove(name);
        }
        command.envs(cache.map(|directory| ("COREDISCOVER_CACHE", directory)));
        command.env("XDG_CACHE_HOME", self.path("cache")).env("PROFILE", "release");
        // `make test-it` runs as root, which must not leave files in the user's Cargo directory.
        command.env("CARGO_HOME", self.path("cargo"));
        let (code, stdout, stderr) =
            decode_output(&command.current_dir(self.path("checkout")).output().unwrap());
        assert_eq!((code, stdout), (0, output.repeat(2)), "{stderr}");
        stderr
    }
}

#[test]
fn fresh_checkout_reuses_only_crates_with_the_same_content() {
    let home = Home::with_checkout("first");
    assert!(home.run(None, "first").contains("dependency v0.0.0 ("));
    fs::remove_dir_all(home.path("checkout/target")).unwrap();
    home.set_output("second");
    assert!(!home.run(None, "second").contains("dependency v0.0.0 ("));
    File::open(home.path("checkout/src/main.rs")).unwrap().set_modified(SystemTime::now()).unwrap();
    assert_eq!(
        home.run(None, "second").matches("example v0.0.0 (").count(),
        1,
        "only the tests' build is repeated"
    );
}

#[test]
fn copy_of_the_source_leaves_out_the_files_that_fuzzers_write() {
    let home = Home::with_checkout("built");
    let files = ["fuzz/seeds/input", "fuzz/corpus/input", "fuzz/artifacts/input"];
    for file in files {
        home.write(&format!("checkout/{file}"), "");
    }
    home.run(None, "built");
    let copy = home.path("cache/corediscover-ci/source");
    assert_eq!(files.map(|file| copy.join(file).exists()), [true, false, false]);
}

#[test]
fn run_continues_without_a_cache_that_is_turned_off_unusable_or_locked() {
    let home = Home::with_checkout("built");
    home.run(Some(""), "built");
    assert!(!home.path("cache").exists());
    assert!(home.run(Some("Cargo.toml/cache"), "built").contains("warning: cannot write to"));
    assert!(home.run(Some("my cache"), "built").contains("has spaces or special characters"));

    let cache = home.path("cache/corediscover-ci");
    fs::create_dir_all(&cache).unwrap();
    let lock = File::create(cache.join("lock")).unwrap();
    lock.lock().unwrap();
    assert!(home.run(None, "built").contains("warning: another process is using"));
    assert!(!cache.join("build").exists());
}
