//! Test steps for a two-machine cluster that survives the loss of its only server and then grows to three
//! servers. `fleet up` rejects conflicting machines without changing anything.

use crate::fleet::{INSTALLED, Site};
use crate::machines::{Machine, TIMEOUT};
use crate::story::{create_http_image, until_resolved};
use crate::wait::eventually;

/// A container that runs on the client, followed by its service name and DNS name.
pub(crate) const CONTAINER: &str = "shop";
pub(crate) const SERVICE: &str = "web";
pub(crate) const NAME: &str = "web.service.consul";

/// Returns the commands quoted in backticks in a message.
fn commands(text: &str) -> Vec<&str> {
    text.split('`').skip(1).step_by(2).collect()
}

/// A two-machine cluster has one server, and `fleet up` explains the risk. When the server is permanently
/// lost, the printed commands recover the cluster on the client.
pub(crate) fn recovers_from_losing_the_only_server(site: &Site<'_>, server: &Machine, client: &Machine) {
    let other = site.other_binary().display().to_string();
    let (table, stderr) = site.run_ok(&["up", "--binary", &other, &server.address, &client.address]);
    assert_eq!(stderr.matches(": installed the binary and 4 units\n").count(), 2, "{stderr}");
    assert_eq!(["  server  ", "  client  "].map(|role| table.matches(role).count()), [1, 1], "{table}");
    let meaning = format!(
        "\n{} is the only server: without it, writes fail and the KV entries are unavailable. ",
        server.name
    );
    let (_, advice) = stderr.split_once(&meaning).unwrap_or_else(|| panic!("{stderr}"));
    let printed = commands(advice);
    let [backup, recover, restore, ..] = printed[..] else { panic!("{advice}") };
    status_lists_the_container(site, server, client);

    client.run(&[INSTALLED, "kv", "put", "app/port", "6379"]);
    let on_workstation = |command: &str| {
        let (code, _, stderr) = site.run_shell(&command.replace("FILE", "~/backup.snap"));
        assert_eq!(code, 0, "{command}: {stderr}");
    };
    on_workstation(backup);
    server.power_off();
    eventually(TIMEOUT, &format!("{} mentions recovery in its status", client.name), || {
        let status = client.try_run(&[INSTALLED, "status"]).stdout;
        String::from_utf8_lossy(&status).contains("how to recover if a server is lost for good").then_some(())
    });
    let looked = String::from_utf8(client.try_run(&["sh", "-c", recover]).stderr).unwrap();
    let exact = commands(&looked).into_iter().find(|command| command.contains(" recover --cluster "));
    client.until(&["sh", "-c", exact.unwrap_or_else(|| panic!("{looked}"))], |_| true);
    on_workstation(restore);
    assert_eq!(client.run(&[INSTALLED, "kv", "get", "app/port"]), "6379");
    until_resolved(client, NAME, &[&client.address]);
    client.run(&[INSTALLED, "force-leave", "--prune", &server.name]);
}

/// `fleet status` lists the client's container with its service, machine, port, name and start time.
fn status_lists_the_container(site: &Site<'_>, server: &Machine, client: &Machine) {
    create_http_image(client, SERVICE, 80);
    client.run(&["docker", "run", "-dP", "--restart", "always", "--name", CONTAINER, SERVICE]);
    until_resolved(server, NAME, &[&client.address]);
    let port = client.run(&["docker", "port", CONTAINER, "80/tcp"]);
    let port = port.lines().next().and_then(|line| line.rsplit(':').next()).unwrap();
    let since = client.run(&["docker", "inspect", "--format", "{{.State.StartedAt}}", CONTAINER]);
    let (day, time) = since[..16].split_once('T').unwrap();

    let machines = format!("{},{}", server.address, client.address);
    let (screen, _) = site.run_ok(&["--machines", &machines, "status"]);
    assert!(
        screen.starts_with(&format!("Leader {}:8300, 1 voter, 0 may fail\n", server.address)),
        "{screen}"
    );
    let row = screen.lines().find(|line| line.starts_with(SERVICE)).unwrap_or_else(|| panic!("{screen}"));
    let cells: Vec<&str> = row.split_whitespace().collect();
    assert_eq!(cells, [SERVICE, &client.name, port, CONTAINER, day, time, "passing"], "{screen}");
}

/// Adds two machines. One cannot reach the others at first, so `fleet up` fails; the existing member keeps
/// its binary. Then the command that `fleet up` suggests raises the number of voters to three.
pub(crate) fn grows_to_three_servers(site: &Site<'_>) {
    let hosts: Vec<&str> = site.addresses[..3].iter().map(String::as_str).collect();
    let firewall = |action: &str| {
        (site.exec)(2, &["iptables", "-w", action, "OUTPUT", "-p", "tcp", "--dport", "8301", "-j", "DROP"]);
    };
    firewall("-I");
    let (code, table, stderr) = site.fleet(&[&["up"], &hosts[..]].concat());
    firewall("-D");
    let cause = format!("from {}: no response on 8301/tcp", hosts[2]);
    assert!(code == 1 && table.is_empty() && stderr.contains(&cause), "{code}: {table}{stderr}");
    assert!(stderr.contains("error: nothing was installed"), "{stderr}");
    let (_, stderr) = site.run_ok(&[&["up", "--servers", "1"], &hosts[..]].concat());
    assert!(stderr.contains("existing members keep their binary"), "{stderr}");

    (site.until)("the third machine joins", &mut || {
        (site.exec)(0, &[INSTALLED, "members"]).matches("  alive   ").count() == 3
    });
    let (table, stderr) = site.up(3);
    assert_eq!(table.matches("  alive   ").count(), 3, "{table}{stderr}");
    // This run adds no machine, so it upgrades the member that was set up with a different binary.
    for change in ["installed the binary", "restarted"] {
        assert!(stderr.contains(&format!("{}: {change}\n", site.addresses[1])), "{stderr}");
    }
    let warning = stderr.split_once("\nwarning: 1 server for 3 machines: ");
    let (_, warning) = warning.unwrap_or_else(|| panic!("{stderr}"));
    let (code, _, stderr) = site.run_shell(commands(warning)[0]);
    assert_eq!(code, 0, "{stderr}");
    (site.until)("the cluster has three voters", &mut || {
        (site.exec)(0, &[INSTALLED, "status"]).contains(" 3 voters, 1 may fail\n")
    });
}

/// `fleet up` rejects a machine that has the host name of an unlisted member, and a machine with an agent
/// that it did not set up. The printed command resets the latter.
pub(crate) fn rejects_conflicting_machines(site: &Site<'_>) {
    let (member, new) = (&site.addresses[0], &site.addresses[3]);
    let refused = || {
        let (code, table, stderr) = site.fleet(&["up", member, new]);
        assert!(
            code == 1 && table.is_empty() && stderr.contains("hint: nothing was changed"),
            "{code}: {stderr}"
        );
        assert_eq!((site.exec)(3, &["sh", "-c", "ls /opt/bin 2>/dev/null"]), "");
        stderr
    };
    (site.exec)(3, &["hostname", &site.names[1]]);
    let stderr = refused();
    let there = format!("as the member at {}, which is not in the list", site.addresses[1]);
    assert!(stderr.contains(&there), "{stderr}");
    (site.exec)(3, &["hostname", &site.names[3]]);

    let unit = "/etc/systemd/system/corediscover-agent.service";
    let text = r"[Service]\nExecStart=/bin/false\n[Install]\nWantedBy=multi-user.target\n";
    (site.exec)(3, &["sh", "-c", &format!("printf '{text}' >{unit}; systemctl daemon-reload")]);
    let stderr = refused();
    let reset = stderr.split_once(" from its cluster and set its data aside, run: ");
    let (_, reset) = reset.unwrap_or_else(|| panic!("{stderr}"));
    let (code, done, stderr) = site.run_shell(reset.lines().next().unwrap());
    assert_eq!((code, done), (0, format!("Removed {new}\n")), "{stderr}");
    assert_eq!((site.exec)(3, &["sh", "-c", &format!("ls {unit} 2>/dev/null")]), "");
}
