//! The container network between the virtual machine, which has the kernel's WireGuard, and a userspace peer.

use super::guest::VirtualMachine;
use super::network::{GATEWAY, Process, attach, isolated};
use crate::fleet::INSTALLED;
use crate::host::Host;
use crate::machines::{Machine, Network};
use crate::network::setup::{drop_forwarded_packets, hide_kernel_wireguard};
use crate::network::status::{Diagnostics, assert_removed, status, until_connected};
use crate::network::workload::Workload;
use crate::released::{ProvisionServer, binary};
use crate::wait::print_panics_at_once;

#[test]
fn network_connects_kernel_and_userspace_wireguard() {
    print_panics_at_once();
    isolated(|| {
        let data = tempfile::tempdir().unwrap();
        let url = format!("http://{GATEWAY}:2379");
        let arguments = ["--listen-client-urls", &url, "--advertise-client-urls", &url];
        let _etcd = Process::start("etcd", &arguments, data.path());
        let flags = ["--etcd", &url, "--servers", "1", "--network"];
        let server = ProvisionServer::start(GATEWAY, &flags);
        let index = server.get("");
        let seed = index.split_whitespace().find(|word| word.starts_with("ds=nocloud")).expect(&index);
        let vm = VirtualMachine::boot(seed);

        let network = Network::new(76);
        let peer = Machine::blank(&network, 1);
        peer.power_on();
        peer.until_running();
        attach(&peer, &network);
        hide_kernel_wireguard(&peer);
        let hosts: [&dyn Host; 2] = [&vm, &peer];
        let _diagnostics = Diagnostics(&hosts);
        hosts.into_iter().for_each(drop_forwarded_packets);
        install(&peer, &flags);
        until_connected(&hosts);
        assert_eq!(status(&vm)["device"]["implementation"], "kernel");
        assert_eq!(status(&peer)["device"]["implementation"], "userspace");
        assert!(vm.shell("ip -brief link show type wireguard").contains("wg-corediscover"));

        let workload = Workload::start([&peer, &vm, &vm]);
        workload.check();
        vm.reboot();
        workload.check();

        vm.shell("docker rm -f $(docker ps -aq) && corediscover uninstall --purge --force");
        assert_removed(&vm);
    });
}

/// Installs and starts the units. User-data cannot do that, because the machine is attached only after its boot.
fn install(machine: &Machine, flags: &[&str]) {
    machine.shell("mkdir -p /opt/bin");
    machine.write(INSTALLED, &std::fs::read(binary()).unwrap());
    machine.run(&["ln", "-s", INSTALLED, "/usr/local/bin"]);
    machine.run(&[&[INSTALLED, "units", "--systemd", "--out", "/etc/systemd/system"], flags].concat());
    machine.shell("cd /etc/systemd/system && systemctl enable --now --no-block corediscover-*.service");
}
