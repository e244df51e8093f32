//! Tests that `fleet up` and `fleet down` choose the binary by each machine's architecture. The cluster tests run a
//! real binary of the other architecture.

use corediscover_host::files::write_atomic;

use super::up::Site;

/// The name and the ELF machine number of the architecture that the tests do not run on.
const OTHER: (&str, u8) = if cfg!(target_arch = "aarch64") { ("x86_64", 62) } else { ("aarch64", 183) };

/// Makes `uname -m` print this architecture on a machine.
fn set_architecture(site: &Site, number: usize, architecture: &str) {
    let script =
        format!("#!/bin/sh\nif [ \"$*\" = -m ]; then echo {architecture}; else exec /bin/uname \"$@\"; fi\n");
    site.machines[number].put("lib/uname", &script, 0o755);
    site.ssh(number, &["cp", "/var/lib/uname", "/usr/local/bin/uname"]);
}

/// Writes a file that has only the ELF header of the other architecture, and returns its path.
fn header_file(directory: &tempfile::TempDir, name: &str) -> String {
    let header = [&b"\x7fELF\x02\x01"[..], &[0; 12], &[OTHER.1, 0]].concat();
    let path = directory.path().join(name);
    write_atomic(&path, &header, 0o755).unwrap();
    path.display().to_string()
}

#[test]
fn missing_or_unfit_binary_is_named_before_any_change() {
    let site = Site::new(3);
    let (other, _) = OTHER;
    set_architecture(&site, 1, other);
    set_architecture(&site, 2, "armv7l");
    let directory = tempfile::tempdir().unwrap();
    let [one, two] = ["one", "two"].map(|name| header_file(&directory, name));
    let is_refused = |words: &[&str], numbers: &[usize], expected: &str| {
        let (code, _, stderr) = site.fleet(&[&["--accept-new"], words].concat(), numbers);
        assert!(code == 1 && stderr.contains(expected), "{words:?}: {stderr}");
        assert!(site.machines.iter().all(|machine| !machine.path("opt/bin").exists()), "{words:?}");
    };
    let missing = format!(
        "nothing was changed: there is no binary for {other}, the architecture of 10.77.0.2\n\
         hint: add `--binary FILE` with the release binary for {other}"
    );
    is_refused(&["up"], &[0, 1], &missing);
    is_refused(&["down"], &[0, 1], &missing);
    is_refused(&["up"], &[0, 2], "leave out 10.77.0.3, because only x86_64 and aarch64 are supported");
    is_refused(&["up", "--binary", &one], &[0], &format!("{one} is for {other}, but no machine has"));
    is_refused(&["up", "--binary", &one, "--binary", &two], &[0, 1], &format!("{one} and {two} are both"));

    site.machines[1].put("lib/getconf", "#!/bin/sh\necho 32\n", 0o755);
    site.ssh(1, &["cp", "/var/lib/getconf", "/usr/local/bin/getconf"]);
    is_refused(
        &["up"],
        &[0, 1],
        &format!("there is no binary for 32-bit {other}, the architecture of 10.77.0.2"),
    );
}

#[test]
fn each_machine_gets_the_binary_of_its_architecture() {
    let site = Site::new(2);
    set_architecture(&site, 1, OTHER.0);
    let directory = tempfile::tempdir().unwrap();
    let (code, _, stderr) = site.up(2, &["--binary", &header_file(&directory, "header")]);
    assert!(stderr.contains("10.77.0.1: installed the binary"), "{stderr}");
    // The running binary would have worked on the second machine, but the bare header does not.
    assert!(code == 1 && stderr.contains("the new binary does not run there"), "{stderr}");
    assert!(!site.machines[1].path("opt/bin/corediscover").exists());
}

#[test]
fn member_that_keeps_its_binary_needs_none_for_its_architecture() {
    let site = Site::new(2);
    let (code, _, stderr) = site.up(1, &[]);
    assert_eq!(code, 0, "{stderr}");
    set_architecture(&site, 0, OTHER.0);
    let (code, _, stderr) = site.up(2, &[]);
    assert!(code == 0 && stderr.contains(&format!("add `--binary FILE_FOR_{}`", OTHER.0)), "{stderr}");
    let (code, _, stderr) = site.fleet(&["--accept-new", "down"], &[0, 1]);
    assert_eq!(code, 0, "{stderr}");
}
