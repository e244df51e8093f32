//! Runs the commands of docs/encryption.md on a secured server.
#![allow(clippy::disallowed_methods, reason = "test files do not need crash-safe writes")]

use std::fs;

use crate::manual::{block, lines};
use crate::support::machine::{Machine, formed};
use crate::token_passing::KEY;

#[test]
fn https_admits_only_clients_with_a_certificate_from_the_ca() {
    let [authority, for_agent, for_cli] = lines("Creating certificates");
    let [connect, trust, identify, list] = lines("HTTPS for the API");
    let mut server = Machine::agent("s1", &["-server", "-bootstrap", "-secure", "-encrypt", KEY]);
    let (address, home) = (server.address.to_string(), server.home().display().to_string());
    let adapt = |text: &str| {
        text.replace("0.0.0.0", &address)
            .replace("198.51.100.3", &address)
            .replace("/etc/corediscover", &home)
    };

    let install = "mv dc1-server-consul-0.pem agent.pem; mv dc1-server-consul-0-key.pem agent-key.pem";
    let (code, _, stderr) = server.types(&adapt(&format!("{authority}; {for_agent}; {for_cli}; {install}")));
    assert_eq!(code, 0, "{stderr}");
    for (name, section) in [("https", "HTTPS for the API"), ("rpc", "Certificates between agents")] {
        let file = format!("{home}/{name}.json");
        fs::write(&file, adapt(&block(section, "json"))).unwrap();
        server.append_flags(&["-config-file", &file]);
    }
    server.start();
    formed(&[&server], 1);

    let (code, stdout, stderr) = server.types(&adapt(&format!("{connect}; {trust}; {identify}; {list}")));
    assert!(code == 0 && stdout.contains("s1"), "{stdout}{stderr}");
    assert_eq!(server.types(&adapt(&format!("{connect}; {trust}; {list}"))).0, 1);
}
