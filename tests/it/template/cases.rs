//! Compares rendered templates byte for byte with output recorded from consul-template 0.42.1. `seed.sh`
//! populates the catalog that the templates read.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::Fixture;
use crate::support::machine::{Machine, formed};
use crate::support::{Running, bare_command, decode_output};

const CASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/templates");
/// Address of the agent when the outputs were recorded.
const RECORDED_AT: &str = "127.0.0.1";
/// Files that templates read.
const FILES: [(&str, &str); 2] =
    [("data.txt", "text of a file\nwith two lines\n"), ("data.json", "{\"hosts\": [\"a\", \"b\"]}\n")];
/// Environment variables that templates read.
const VARIABLES: [(&str, &str); 5] = [
    ("HOME", "/nonexistent"),
    ("TZ", "UTC"),
    ("ORACLE_NAME", "oracle"),
    ("ORACLE_EMPTY", ""),
    ("ORACLE_ODD", "a=b \"c\" $d"),
];

/// Sets up a directory for one test case. Returns the destination path and the command that renders it.
fn command(fixture: &Fixture, case: &Path) -> (PathBuf, Command) {
    let name = case.file_stem().unwrap().to_str().unwrap();
    let dir = fixture.path(name);
    fs::create_dir(&dir).unwrap();
    for (file, text) in FILES {
        fixture.write(&format!("{name}/{file}"), text);
    }
    fs::copy(case, dir.join("in.ctmpl")).unwrap();
    let mut command = fixture.command(&["-once"]);
    match fs::read_to_string(case.with_extension("hcl")) {
        Ok(more) => {
            let block = format!("template {{\nsource = \"in.ctmpl\"\ndestination = \"out\"\n{more}}}\n");
            fixture.write(&format!("{name}/config.hcl"), &block);
            command.args(["-config", "config.hcl"]);
        }
        Err(_) => _ = command.args(["-template", "in.ctmpl:out"]),
    }
    command.current_dir(&dir).envs(VARIABLES);
    (dir.join("out"), command)
}

#[test]
fn output_matches_consul_template() {
    let machine = Machine::agent("ct-oracle", &["-dev"]).started();
    formed(&[&machine], 1);
    let fixture = Fixture::at(machine);
    let address = fixture.machine.address.to_string();
    let mut seed = bare_command("sh");
    seed.arg(format!("{CASES}/seed.sh")).arg(format!("http://{}", fixture.machine.socket(8500)));
    let (code, _, errors) = decode_output(&seed.output().unwrap());
    assert_eq!(code, 0, "{errors}");

    let entries = fs::read_dir(CASES).unwrap().map(|entry| entry.unwrap().path());
    let mut cases: Vec<PathBuf> = entries.filter(|path| path.extension().unwrap() == "ctmpl").collect();
    cases.sort();
    assert!(cases.len() > 100, "{}", cases.len());
    let (mut different, mut waiting) = (Vec::new(), Vec::new());
    for case in &cases {
        let name = case.file_stem().unwrap().to_str().unwrap();
        let failure = fs::read_to_string(case.with_extension("err")).unwrap_or_default();
        let (out, mut command) = command(&fixture, case);
        if failure.starts_with("waits") {
            let log = fs::File::create(out.with_file_name("log")).unwrap();
            waiting.push((name, out, Running::start(name, command.stderr(log))));
            continue;
        }
        let (code, _, errors) = decode_output(&command.output().unwrap());
        let written = fs::read(&out).ok();
        if let Ok(wanted) = fs::read(case.with_extension("out")) {
            let written = written.map(|text| replaced(&text, &address, RECORDED_AT));
            if code != 0 || written.as_ref() != Some(&wanted) {
                let written = written.map(|text| String::from_utf8_lossy(&text).into_owned());
                different.push(format!("{name}: {code} {errors}{written:?}"));
            }
        } else if failure.lines().next() != Some(format!("exit {code}").as_str()) || written.is_some() {
            different.push(format!("{name}: {code} {errors}, recorded: {failure}"));
        }
    }
    for (name, out, mut running) in waiting {
        // After a delay, the process logs which query it is waiting for.
        fixture.wait_for_substring(
            &format!("{name}/log"),
            if name.contains("datacenter") { "web@dc9" } else { " is waiting for " },
        );
        if !running.is_alive() || out.exists() {
            different.push(format!("{name}: expected the template to keep waiting"));
        }
    }
    assert!(different.is_empty(), "{} of {} differ:\n{}", different.len(), cases.len(), different.join("\n"));
}

/// Replaces every occurrence of `old` in `bytes` with `new`.
fn replaced(bytes: &[u8], old: &str, new: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(bytes.len());
    let mut rest = bytes;
    while let Some(at) = rest.windows(old.len()).position(|part| part == old.as_bytes()) {
        out.extend_from_slice(&rest[..at]);
        out.extend_from_slice(new.as_bytes());
        rest = &rest[at + old.len()..];
    }
    out.extend_from_slice(rest);
    out
}
