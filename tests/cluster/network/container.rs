//! Long-lived busybox containers that act as both HTTP server and client.

use super::in_parallel;
use crate::host::Host;
use crate::machines::TIMEOUT;
use crate::wait::until_ok;

pub(super) const IMAGE: &str = "probe";
/// The path at which a container responds with its own name and the client's address.
pub(super) const WHO: &str = "/cgi-bin/who";
/// Writes the image's files as a tar archive. The applets are linked, because not every busybox shell finds them.
const ARCHIVE: &str = r#"set -e; mkdir -p /root/image/bin /root/image/www/cgi-bin; cd /root/image
    cp /root/busybox bin
    for applet in sh httpd wget ping timeout hostname awk head mv sha256sum; do ln -sf busybox bin/$applet; done
    printf '%s\n' '#!/bin/sh' 'printf "Content-Type: text/plain\r\n\r\n"' 'echo $(hostname) $REMOTE_ADDR' >www/cgi-bin/who
    chmod +x www/cgi-bin/who; echo ok >www/health
    tar -c ."#;

/// Creates [`IMAGE`] on a machine.
pub(super) fn import_image(host: &dyn Host) {
    // The resolver unit restarts dockerd if no container is running, so wait for it first.
    host.shell_until("systemctl is-active corediscover-resolved.service", &|_| true);
    let busybox = std::fs::read("/bin/busybox").expect("the Debian package busybox-static is installed");
    host.write("/root/busybox", &busybox);
    let command = r#"CMD ["/bin/httpd","-f","-p","0.0.0.0:80","-h","/www"]"#;
    host.shell_until(&format!("{ARCHIVE} | docker import -c 'EXPOSE 80' -c '{command}' - {IMAGE}"), &|_| {
        true
    });
}

/// A container that Docker starts again after a reboot, possibly with another address.
pub(super) struct Container<'a> {
    pub(super) host: &'a dyn Host,
    /// The name of the container, which is also its host name and its service's name.
    pub(super) name: &'static str,
}

impl<'a> Container<'a> {
    /// Starts a container. `options` are additional arguments of `docker run`.
    #[track_caller]
    pub(super) fn run(host: &'a dyn Host, name: &'static str, network: &str, options: &str) -> Self {
        host.shell(&format!(
            "docker run -d --restart always --stop-signal KILL --name {name} --hostname {name} \
             -e SERVICE_NAME={name} --network {network} {options} {IMAGE}"
        ));
        Self { host, name }
    }

    #[track_caller]
    pub(super) fn remove(&self) {
        self.host.shell(&format!("docker rm -f {}", self.name));
    }

    /// Runs a script in the container, asserts that it succeeds, and returns its stdout.
    #[track_caller]
    pub(super) fn shell(&self, script: &str) -> String {
        self.host.shell(&format!("docker exec {} sh -c '{}'", self.name, script.replace('\'', r"'\''")))
    }

    /// Waits until the container runs, and returns its address in `network`.
    #[track_caller]
    pub(super) fn address(&self, network: &str) -> String {
        let template = format!("{{{{.NetworkSettings.Networks.{network}.IPAddress}}}}");
        let inspect = format!("docker container inspect -f '{template}' {}", self.name);
        self.host.shell_until(&inspect, &|address| address.parse::<std::net::Ipv4Addr>().is_ok())
    }

    /// Waits until `authority`, a host with an optional port, responds to [`WHO`] as `server`. Returns the source
    /// address that the server saw.
    #[track_caller]
    pub(super) fn until_fetches(&self, authority: &str, server: &Self) -> String {
        let fetch = format!("docker exec {} timeout 10 wget -qO- http://{authority}{WHO}", self.name);
        until_ok(TIMEOUT, || {
            let output = self.host.try_shell(&fetch);
            match String::from_utf8_lossy(&output.stdout).trim_end().split_once(' ') {
                Some((name, source)) if name == server.name => Ok(source.to_owned()),
                _ => Err(format!("{}: {fetch}: expected {}: {output:?}", self.host.name(), server.name)),
            }
        })
    }

    /// Fetches from the service of `server`, which must see this container's own address in `network`.
    #[track_caller]
    pub(super) fn until_fetches_by_name(&self, server: &Self, network: &str) {
        let source = self.until_fetches(&format!("{}.service.consul", server.name), server);
        assert_eq!(source, self.address(network), "the source of {} at {}", self.name, server.name);
    }

    /// Like [`Container::until_fetches_by_name`], without DNS.
    #[track_caller]
    pub(super) fn until_fetches_by_address(&self, server: &Self, network: &str) {
        let source = self.until_fetches(&server.address(network), server);
        assert_eq!(source, self.address(network), "the source of {} at {}", self.name, server.name);
    }

    /// Asserts that `member` reaches this container in `network`, and that none of `outsiders` does. Counting the
    /// received pings also detects rules that drop only the responses.
    pub(super) fn assert_isolated(&self, network: &str, member: &Self, outsiders: &[&Self]) {
        let address = self.address(network);
        let probe = |client: &Self, seconds: u64| {
            client.shell(&format!(
                "ping -c 1 -W {seconds} {address} >/dev/null & \
                 timeout {seconds} wget -qO- http://{address}/health; wait"
            ))
        };
        let before = self.received_pings();
        in_parallel(outsiders, |outsider| {
            assert_eq!(probe(outsider, 2), "", "{} connects to {} at {address}", outsider.name, self.name);
        });
        assert_eq!(probe(member, TIMEOUT.as_secs()), "ok", "{} cannot reach {}", member.name, self.name);
        assert_eq!(self.received_pings() - before, 1, "only {} may ping {}", member.name, self.name);
    }

    fn received_pings(&self) -> u64 {
        // The first line has the counters' names, and the second has their values.
        let table = self.shell("awk /^Icmp:/ /proc/net/snmp");
        let (names, values) = table.split_once('\n').unwrap();
        let (_, count) =
            names.split(' ').zip(values.split(' ')).find(|(name, _)| *name == "InEchos").unwrap();
        count.parse().unwrap()
    }
}
