//! Boots a real virtual machine, with its own kernel. It gets its address and name from DHCP, and its
//! user-data from `serve-provision`.

mod container_network;
pub(crate) mod guest;
pub(crate) mod network;

use super::job::main_job;
use crate::host::Host as _;
use crate::released::ProvisionServer;
use crate::wait::print_panics_at_once;
use guest::VirtualMachine;
use network::{GATEWAY, INTRANET, Process};

#[test]
fn boots_from_serve_provision_and_passes_the_main_job() {
    print_panics_at_once();
    network::isolated(|| {
        let data = tempfile::tempdir().unwrap();
        let url = format!("http://{GATEWAY}:2379");
        let arguments = ["--listen-client-urls", &url, "--advertise-client-urls", &url];
        let _etcd = Process::start("etcd", &arguments, data.path());
        let server = ProvisionServer::start(GATEWAY, &["--etcd", &url, "--servers", "1", "--proxy"]);

        // The kernel parameter is taken from the server's index page, as a user would take it.
        let index = server.get("");
        let seed = index.split_whitespace().find(|word| word.starts_with("ds=nocloud")).expect(&index);
        let vm = VirtualMachine::boot(seed);

        // The exit status is 2 if cloud-init logged a warning, such as one about a deprecated key.
        vm.shell("cloud-init status --long");
        let received = vm.shell("cat /var/lib/cloud/instance/user-data.txt");
        assert_eq!(received, server.get("cloud-init/user-data").trim_end());
        let node = vm.shell("curl -fsS http://127.0.0.1:8500/v1/agent/self");
        let node: serde_json::Value = serde_json::from_str(&node).unwrap();
        assert_eq!(node["Member"]["Name"], vm.name());
        assert_eq!(node["Member"]["Addr"], vm.address());

        // The DNS server from DHCP must keep resolving all other names.
        let lookup = format!("resolvectl flush-caches && getent ahostsv4 {INTRANET}");
        vm.shell_until(&lookup, &|response| response.starts_with(GATEWAY));
        main_job(&[&vm]);
        vm.shell_until(&lookup, &|response| response.starts_with(GATEWAY));
    });
}
