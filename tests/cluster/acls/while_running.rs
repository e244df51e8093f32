//! `fleet secure` on a cluster that has no key, serves requests, and was not set up by `fleet up`.

use std::fs;
use std::path::Path;

use super::{
    API, AS_NOBODY, NAME, Operator, PROXIED, assert_template_follows, serve_container, serve_later_container,
    start_optional_units,
};
use crate::machines::{Machine, Network};
use crate::released::{ProvisionServer, binary};
use crate::story::RequestLoop;
use crate::wait::print_panics_at_once;

/// Installs the Debian package's binary and units, and joins the server $1 from the address $2.
const INSTALL: &str = r#"mv /root/corediscover /usr/bin/; mv /root/*.service /lib/systemd/system/
mkdir /etc/corediscover
printf 'retry_join = ["%s"]\nadvertise_addr = "%s"\n' "$1" "$2" >/etc/corediscover/agent.hcl
systemctl enable --now corediscover-agent corediscover-resolved corediscover-proxy"#;
/// Creates a token for the program, and writes it to the file from which curl reads a header.
const GIVE_TOKEN: &str = r#"corediscover acl policy create -name app -rules 'key_prefix "app/" { policy = "write" }'
corediscover acl token create -policy-name app | sed -n 's/^SecretID: */X-Consul-Token: /p' >/run/header"#;

#[test]
fn running_cluster_is_secured_without_a_failed_request_or_a_restart() {
    print_panics_at_once();
    let network = Network::new(16);
    let machines = [1, 2, 3].map(|number| Machine::blank(&network, number));
    let all = machines.each_ref();
    let [one, two, three] = all;
    let server =
        ProvisionServer::start(&network.host(), &["--servers", "1", "--join", &one.address, "--proxy"]);
    for machine in [one, two] {
        machine.user_data(&server.get("cloud-init/user-data"));
    }
    copy_packaged_files(three);
    machines.iter().for_each(Machine::power_on);
    machines.iter().for_each(Machine::until_running);
    three.run(&["sh", "-ec", INSTALL, "sh", &one.address, &three.address]);
    serve_container(two, &all);
    start_optional_units(two);
    assert_template_follows(two, "first");

    let processes = || {
        all.map(|machine| {
            machine.run(&[
                "systemctl",
                "show",
                "--property=MainPID",
                "corediscover-agent",
                "corediscover-proxy",
            ])
        })
    };
    let before = processes();
    let lookups = all.map(|machine| RequestLoop::start(machine, NAME));
    let proxied = all.map(|machine| RequestLoop::repeat(machine, "/run/proxying", &PROXIED));
    let url = format!("{API}/kv/app/state");
    let write =
        [&AS_NOBODY[..], &["curl", "-fsS", "-A", "billing", "-H", "@/run/header", "-XPUT", &url]].concat();
    two.run(&["touch", "/run/header"]);
    let program = RequestLoop::repeat(two, "/run/program", &write);

    let operator = Operator::new();
    let (code, table, stderr) = operator.fleet(&all, &["secure", "--audit", "10s"]);
    assert!(code == 1 && stderr.contains("stays in audit mode"), "{table}{stderr}");
    let [_, row] = table.lines().collect::<Vec<_>>()[..] else { panic!("our own units are listed: {table}") };
    for cell in [two.address.as_str(), "nobody", "billing", r#"key:write on "app/state""#] {
        assert!(row.contains(cell), "{table}");
    }
    two.run(&["sh", "-ec", GIVE_TOKEN]);
    assert_eq!(operator.run_ok(&all, &["secure", "--clear", "--audit", "2s"]), "The cluster is secured.\n");
    serve_later_container(two, &all);
    assert_template_follows(two, "second");
    lookups.into_iter().chain(proxied).chain([program]).for_each(RequestLoop::assert_no_failures);
    assert_eq!(processes(), before);

    // The saved setting takes effect at the next start, although no unit names a key file.
    for machine in all {
        assert_eq!(machine.run(&["curl", "-so/dev/null", "-w%{http_code}", &url]), "403");
        machine.run(&["systemctl", "restart", "corediscover-agent"]);
    }
    one.until(&["corediscover", "members", "-detailed"], |table| table.matches("secure=1").count() == 3);
    for machine in all {
        machine.until(&["corediscover", "kv", "get", "secret"], |_| true);
    }
    operator.run_ok(&all, &["secure", "--undo"]);
    three.until(&["curl", "-fsS", &url], |_| true);
    assert_template_follows(two, "third");
}

fn copy_packaged_files(machine: &Machine) {
    let root = tempfile::tempdir().unwrap();
    let home = root.path().join("root");
    fs::create_dir(&home).unwrap();
    fs::copy(binary(), home.join("corediscover")).unwrap();
    for unit in Path::new(env!("CARGO_MANIFEST_DIR")).join("packaging/debian/systemd").read_dir().unwrap() {
        let unit = unit.unwrap();
        fs::copy(unit.path(), home.join(unit.file_name())).unwrap();
    }
    machine.copy_in(root.path());
}
