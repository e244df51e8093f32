//! Tests how the proxy adapts to the version of HAProxy.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;

use corediscover_host::files::write_atomic;
use serde_json::json;

use super::peers::instance;
use super::{HTTP, HTTPS, Proxy, refused};
use crate::support::machine::TIMEOUT;
use crate::support::{corediscover, eventually};

/// Writes a shell script named `haproxy` into `directory`.
fn write_haproxy(directory: &Path, script: &str) {
    write_atomic(&directory.join("haproxy"), format!("#!/bin/sh\n{script}\n").as_bytes(), 0o755).unwrap();
}

#[test]
fn haproxy_starts_without_a_warning_about_the_configuration() {
    let directory = tempfile::tempdir().unwrap();
    let proxy = Proxy::start(&["--run-dir", directory.path().to_str().unwrap()]);
    eventually(TIMEOUT, "HAProxy has started", || proxy.log().contains("HAProxy serves").then_some(()));
    let mut socket = UnixStream::connect(directory.path().join("1.sock")).unwrap();
    socket.write_all(b"show info;show startup-logs\n").unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).unwrap();
    assert!(response.contains("Name: HAProxy") && !response.contains("[WARNING]"), "{response}");
}

/// No Debian release has such a build, so the script renames the option to one that the real HAProxy rejects.
#[test]
fn a_build_without_idle_close_on_response_serves_with_one_warning() {
    let directory = tempfile::tempdir().unwrap();
    let script = r#"[ "$1" != -c ] || sed -i 's/option idle-close-on-response/&-missing/' "$3"
        PATH=${PATH#*:}
        exec haproxy "$@""#;
    write_haproxy(directory.path(), script);
    let mut command = corediscover();
    command.env("PATH", format!("{}:{}", directory.path().display(), std::env::var("PATH").unwrap()));
    let proxy = Proxy::start_with(command, [HTTP, HTTPS], &[]);
    for name in ["web", "new"] {
        proxy.register(name, name, instance(proxy.machine.address, name), json!({}));
        proxy.answers(name, "/", name);
    }
    assert_eq!(proxy.log().matches("lacks `option idle-close-on-response`").count(), 1, "{}", proxy.log());
}

#[test]
fn a_version_below_the_minimum_is_named_with_the_minimum() {
    let directory = tempfile::tempdir().unwrap();
    write_haproxy(
        directory.path(),
        "echo 'HA-Proxy version 2.2.9-2+deb11u6 2023/12/14 - https://haproxy.org/'",
    );
    // Docker is not in this PATH, so the proxy cannot fall back to the image.
    let errors = refused(corediscover().arg("proxy").env("PATH", directory.path()));
    for part in
        ["/haproxy is too old (version 2.2; the proxy needs 2.4 or later)", "hint: install HAProxy 2.4"]
    {
        assert!(errors.contains(part), "{errors}");
    }
}
