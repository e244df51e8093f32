//! Tests of the proxy that need root or Docker.

use std::net::{Ipv4Addr, TcpListener};
use std::process::Command;

use nix::sys::signal::Signal;
use serde_json::json;

use super::hand_over::survives_restarts;
use super::peers::{instance, serve};
use super::{Proxy, refused};
use crate::manual::lines;
use crate::support::docker::{docker, unique_name};
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::netns::Network;
use crate::support::{bare_command, binary, corediscover, decode_output, eventually, shell};

/// An image with HAProxy from Debian's package, which is either installed or unpacked by `tests/haproxy/fetch`.
struct Image(String);

impl Image {
    fn build() -> Self {
        // Follow symlinks: /lib is a symlink on this machine, but not in the image.
        let script = r#"haproxy=$(command -v haproxy); root=${haproxy%/*}/../root
            if [ -x "$root/usr/sbin/haproxy" ]; then tar -c -C "$root" .
            else tar -ch "$haproxy" $(ldd "$haproxy" | grep -o '/[^ ]*')
            fi | docker import - "$0""#;
        let name = unique_name("haproxy");
        let (code, _, errors) =
            decode_output(&bare_command("sh").args(["-c", script, &name]).output().unwrap());
        assert_eq!(code, 0, "{errors}");
        Self(name)
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        // Only fails if a test left a container behind, which is reported separately.
        drop(Command::new("docker").args(["image", "rm", &self.0]).output());
    }
}

#[test]
fn haproxy_runs_from_a_docker_image() {
    let image = Image::build();
    let mut proxy = Proxy::start(&["--image", &image.0]);
    let address = proxy.machine.address;
    proxy.register("web", "web", instance(address, "web"), json!({}));
    proxy.answers("web", "/", "web");
    // Docker's client also exits if Docker restarts with `live-restore`.
    eventually(TIMEOUT, "HAProxy has started", || proxy.log().contains("HAProxy serves").then_some(()));
    proxy.settle();
    nix::sys::signal::kill(proxy.haproxy().unwrap(), Signal::SIGKILL).unwrap();
    proxy.register("new", "new", instance(address, "new"), json!({}));
    proxy.answers("new", "/", "new");
    let running = ["ps", "--quiet", "--filter", &format!("ancestor={}", image.0)];
    eventually(TIMEOUT, "the old container has ended", || {
        (docker(&running).lines().count() == 1).then_some(())
    });
    proxy.process.signal(Signal::SIGTERM);
    assert_eq!(proxy.process.exit_code(TIMEOUT), Some(0), "{}", proxy.log());
    survives_restarts(tempfile::tempdir().unwrap().path(), &["--image", &image.0]);
    let containers = ["ps", "--all", "--quiet", "--filter", &format!("ancestor={}", image.0)];
    eventually(TIMEOUT, "no container is left", || docker(&containers).is_empty().then_some(()));
}

#[test]
fn quick_start_in_the_manual_reaches_a_service() {
    let [run, register, ask] = lines("Trying the proxy");
    // Use a separate network namespace, in which all ports are free.
    let network = Network::new(1, 1);
    let _inside = network.enter_machine(0);
    serve(TcpListener::bind("127.0.0.1:8000").unwrap(), "a first service");
    let machine =
        Machine::agent_at("m1", Ipv4Addr::LOCALHOST, Vec::new(), &["-server", "-bootstrap"]).started();
    formed(&[&machine], 1);
    // The manual's nine retries are too few for a busy machine.
    let ask = ask.replace("--retry 9 ", &format!("--retry {} ", TIMEOUT.as_secs()));
    let script = format!("{run}\n{register}\n{ask}\nkill $!; wait $!");
    let (code, text, errors) = decode_output(&shell(machine.home(), &script).output().unwrap());
    assert!(code == 0 && text.contains("a first service\nGET / HTTP/1.1"), "{text}{errors}");
}

#[test]
fn startup_errors_name_the_cause_and_give_a_hint() {
    // The proxy searches the system directories even without PATH, so hide the HAProxy binary.
    let script = "/bin/mount --bind /dev/null /usr/sbin/haproxy && PATH=/none exec \"$0\" proxy";
    let program = binary().display().to_string();
    let errors = refused(bare_command("unshare").args(["--mount", "/bin/sh", "-c", script, &program]));
    assert!(errors.contains("HAProxy is missing") && errors.contains("hint: install HAProxy"), "{errors}");

    let errors = refused(corediscover().args(["proxy", "--certificate", "/no/such.pem"]));
    assert!(errors.contains("/no/such.pem") && errors.contains("hint: --certificate takes"), "{errors}");

    let machine = Machine::agent("m1", &["-server", "-bootstrap"]).started();
    formed(&[&machine], 1);
    let other = TcpListener::bind((machine.address, 0)).unwrap();
    let taken = other.local_addr().unwrap();
    let mut command = corediscover();
    command.args(["proxy", "--bind", &machine.address.to_string(), "--http-port", &taken.port().to_string()]);
    let errors = refused(command.env("CONSUL_HTTP_ADDR", machine.socket(8500).to_string()));
    assert!(errors.contains(&taken.to_string()) && errors.contains("another --http-port"), "{errors}");
}
