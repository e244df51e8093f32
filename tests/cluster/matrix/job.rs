//! The main job, which every supported system must pass: a container is found through DNS, the proxy and a
//! template, `doctor` finds no error, all of this survives a reboot, and `uninstall` removes everything.

use std::collections::BTreeSet;
use std::fs;

use serde_json::Value;

use crate::fleet::INSTALLED;
use crate::host::Host;

const SERVICE: &str = "web.service.consul";
/// Creates the image `web`, whose HTTP server responds with the machine's name in `$NAME`. `$ENGINE` is
/// `docker` or `podman`.
const IMPORT: &str = r#"set -e; root=$(mktemp -d); cd "$root"; mkdir bin www; cp /root/busybox bin
    echo "$NAME" >www/index.html
    tar -c . | $ENGINE import --change 'EXPOSE 80' --change 'CMD ["/bin/busybox","httpd","-f","-h","/www"]' - web"#;
const TEMPLATE: &str = r#"{{ key "greeting" }}{{ range service "web" }} {{ .Address }}{{ end }}"#;
/// Prints everything that `uninstall --purge` must remove, so the output is empty afterwards.
const LEFTOVERS: &str = "
    find /opt /usr/local/bin /etc /var/lib /run/systemd -maxdepth 4 '(' -path /var/lib/docker -o -path /var/lib/cloud ')' -prune -o \
        '(' -name 'corediscover*' -o -name '*consul*' ')' -print
    systemctl list-units --no-legend 'corediscover*'
    systemctl --failed --no-legend
    ip -brief link | grep cdns0
    resolvectl status | grep -e consul -e 8600
    grep -s 169.254.53.1 /etc/docker/daemon.json
    ps -e -o comm= | grep -x -e corediscover -e haproxy
    true";

/// Runs the main job on one cluster. Its machines are running and provisioned with the proxy, and at the end
/// they are uninstalled. There are at most three, because a DNS answer without EDNS has only three addresses.
pub(super) fn main_job(hosts: &[&dyn Host]) {
    main_job_with_proxies(hosts, hosts);
}

/// Like [`main_job`], for a cluster in which only `proxies` run the proxy.
pub(super) fn main_job_with_proxies(hosts: &[&dyn Host], proxies: &[&dyn Host]) {
    until_formed(hosts);
    for host in hosts {
        start_container(*host);
    }
    until_discovered(hosts, proxies);
    template_follows_changes(hosts);

    for host in hosts {
        host.reboot();
        until_formed(hosts);
    }
    // The engine has restarted the containers, and Docker gives them new ports.
    until_discovered(hosts, proxies);
    for host in hosts {
        host.shell_until(&format!("{INSTALLED} kv get greeting"), &|value| value == "goodbye");
        // This container started before the agent did.
        let lookup = format!("{} exec web /bin/busybox nslookup -type=a {SERVICE}", engine(*host));
        host.shell_until(&lookup, &|response| lists_all(response, hosts));
    }

    for (index, host) in hosts.iter().enumerate().rev() {
        uninstall(*host);
        let remaining = &hosts[..index];
        until_formed(remaining);
        until_resolved(remaining);
    }
}

/// Returns the command of the machine's container engine.
fn engine(host: &dyn Host) -> String {
    host.shell("command -v docker || command -v podman")
}

fn addresses<'a>(hosts: &[&'a dyn Host]) -> BTreeSet<&'a str> {
    hosts.iter().map(|host| host.address()).collect()
}

/// Whether the output has the address of each machine as a word.
fn lists_all(output: &str, hosts: &[&dyn Host]) -> bool {
    hosts.iter().all(|host| output.split_whitespace().any(|word| word == host.address()))
}

/// Waits until each machine sees exactly `hosts` as alive, and a leader and voters among them.
pub(super) fn until_formed(hosts: &[&dyn Host]) {
    let wanted = addresses(hosts);
    let is_member = |server: &Value| {
        let address = server.as_str().and_then(|server| server.strip_suffix(":8300"));
        address.is_some_and(|address| wanted.contains(address))
    };
    let is_formed = |json: &str| {
        let status: Value = serde_json::from_str(json).unwrap();
        let members = status["members"].as_array().into_iter().flatten();
        let alive: BTreeSet<&str> = members
            .filter(|member| member["status"] == "alive")
            .filter_map(|member| member["address"].as_str())
            .collect();
        let has_voters = status["voters"].as_array().is_some_and(|voters| voters.iter().all(is_member));
        alive == wanted && has_voters && status["leader"] != ""
    };
    for host in hosts {
        host.shell_until(&format!("{INSTALLED} status --json"), &is_formed);
    }
}

pub(super) fn start_container(host: &dyn Host) {
    // The resolver unit restarts dockerd if no container is running, so wait for it first.
    host.shell_until("systemctl is-active corediscover-resolved.service", &|_| true);
    let busybox = fs::read("/bin/busybox").expect("the Debian package busybox-static is installed");
    host.write("/root/busybox", &busybox);
    let engine = engine(host);
    host.shell(&format!("NAME={} ENGINE={engine}; {IMPORT}", host.name()));
    host.shell(&format!("{engine} run -dP --restart always --stop-signal KILL --name web web"));
}

/// Waits until each machine's system resolver returns exactly the addresses of `hosts`.
fn until_resolved(hosts: &[&dyn Host]) {
    let wanted = addresses(hosts);
    for host in hosts {
        host.shell_until(&format!("getent ahostsv4 {SERVICE}"), &|response| {
            response.lines().filter_map(|line| line.split(' ').next()).collect::<BTreeSet<_>>() == wanted
        });
    }
}

/// Waits until machines, containers and proxies find the container of every machine, and `doctor` agrees.
fn until_discovered(hosts: &[&dyn Host], proxies: &[&dyn Host]) {
    until_resolved(hosts);
    for host in hosts {
        // On a network that the user creates, the engine's own DNS server forwards the queries.
        let engine = engine(*host);
        host.shell(&format!("{engine} network inspect own || {engine} network create own"));
        for network in ["bridge", "own"] {
            let lookup =
                format!("{engine} run --rm --network {network} web /bin/busybox nslookup -type=a {SERVICE}");
            host.shell_until(&lookup, &|response| lists_all(response, hosts));
        }
    }
    let names: BTreeSet<&str> = hosts.iter().map(|host| host.name()).collect();
    let requests =
        "for request in $(seq 12); do curl -fsS -H 'Host: web.example' http://127.0.0.1/ || exit; done";
    for proxy in proxies {
        proxy.shell_until(requests, &|responses| responses.lines().collect::<BTreeSet<_>>() == names);
    }
    for host in hosts {
        host.shell_until(&format!("{INSTALLED} resolved status"), &|_| true);
        host.shell_until(&format!("{INSTALLED} doctor"), &|_| true);
    }
}

/// A template on the last machine lists all containers, and follows a KV entry that the first machine writes.
fn template_follows_changes(hosts: &[&dyn Host]) {
    let (writer, reader) = (hosts[0], hosts[hosts.len() - 1]);
    reader.write("/root/web.ctmpl", TEMPLATE.as_bytes());
    reader.shell(&format!(
        "systemd-run --collect --unit render {INSTALLED} template -template /root/web.ctmpl:/root/web.conf"
    ));
    for greeting in ["hello", "goodbye"] {
        writer.shell_until(&format!("{INSTALLED} kv put greeting {greeting}"), &|_| true);
        reader
            .shell_until("cat /root/web.conf", &|file| file.starts_with(greeting) && lists_all(file, hosts));
    }
    reader.shell("systemctl stop render");
}

pub(super) fn uninstall(host: &dyn Host) {
    // Without a running container, `uninstall` can restart dockerd and remove the address for containers.
    let engine = engine(host);
    host.shell(&format!("{engine} rm --force web"));
    host.shell(&format!("{INSTALLED} uninstall --purge"));
    assert_eq!(host.shell(LEFTOVERS), "", "{}: `uninstall` left these behind", host.name());
    let servers = host.shell(&format!("{engine} run --rm web /bin/busybox cat /etc/resolv.conf"));
    assert!(!servers.contains("169.254.53.1"), "{}: {servers}", host.name());
}
