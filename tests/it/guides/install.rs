//! Runs the commands of docs/install.md.

use std::fs;

use crate::manual::lines;
use crate::support::{decode_output, shell};

#[test]
fn completions_and_man_pages_are_written() {
    let root = tempfile::tempdir().unwrap();
    fs::create_dir_all(root.path().join("etc/bash_completion.d")).unwrap();
    let [completions, man] = lines("Shell completions and man pages");
    for line in [completions, man] {
        let relative = line.replace(" /", " ./");
        let (code, _, errors) = decode_output(&shell(root.path(), &relative).output().unwrap());
        assert_eq!(code, 0, "{line}: {errors}");
    }
    let read = |path: &str| fs::read_to_string(root.path().join(path)).unwrap();
    assert!(read("etc/bash_completion.d/corediscover").contains("complete "));
    assert!(read("usr/local/share/man/man1/corediscover.1").contains("SYNOPSIS"));
}

mod system {
    use std::process::Command;

    use super::{decode_output, lines};
    use crate::system::image::image;

    #[test]
    fn image_prints_its_version() {
        let [check] = lines("Container image");
        let line = check.replace("corediscover", image());
        let (code, output, errors) = decode_output(&Command::new("sh").args(["-c", &line]).output().unwrap());
        assert!(code == 0 && output.contains(env!("CARGO_PKG_VERSION")), "{line}: {output}{errors}");
    }
}
