//! Prepares blank machines for the tests of the container network.

use crate::host::Host;
use crate::machines::Machine;

const FIREWALL_UNIT: &str = "[Unit]
Before=docker.service corediscover-network.service
[Service]
Type=oneshot
ExecStart=iptables -w -P FORWARD DROP
[Install]
WantedBy=multi-user.target";
const IP_WITHOUT_WIREGUARD: &str = r#"#!/bin/sh
case "$*" in *add*"type wireguard"*) echo 'Error: Unknown device type.' >&2; exit 2 ;; esac
exec /bin/ip "$@"
"#;

/// Boots the machines with a `FORWARD` policy of `DROP`.
pub(super) fn boot(machines: &[Machine]) {
    machines.iter().for_each(Machine::power_on);
    for machine in machines {
        machine.until_running();
        drop_forwarded_packets(machine);
    }
}

/// Sets the `FORWARD` policy to `DROP`, now and at every boot. Docker does so only if forwarding was off, but a
/// simulated machine inherits forwarding from its host.
pub(crate) fn drop_forwarded_packets(host: &dyn Host) {
    host.shell(&format!(
        "echo '{FIREWALL_UNIT}' >/etc/systemd/system/firewall.service && systemctl enable --now firewall"
    ));
}

/// Simulates a kernel without WireGuard, because the machine shares the host's kernel, which may have it.
pub(crate) fn hide_kernel_wireguard(machine: &Machine) {
    machine.write("/usr/local/sbin/ip", IP_WITHOUT_WIREGUARD.as_bytes());
}
