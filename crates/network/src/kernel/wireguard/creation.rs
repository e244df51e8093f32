//! Creates the WireGuard device, in the kernel if possible.

use std::net::{Ipv4Addr, UdpSocket};
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_catalog::network::DEVICE;
use corediscover_host::hint::{WithHint as _, causes, fault};

use super::userspace;
use crate::kernel::programs::{IP, SYSTEMD_RUN, WIREGUARD_GO};

/// wireguard-go has its own unit, so that traffic continues while our unit restarts.
const USERSPACE_UNIT: &str = "corediscover-wireguard.service";
const UNIT_PROPERTIES: [&str; 8] = [
    "Description=corediscover: WireGuard for a kernel without the module",
    // At shutdown, containers keep their connections until they have stopped.
    "Before=docker.service",
    "CapabilityBoundingSet=CAP_NET_ADMIN CAP_NET_BIND_SERVICE",
    "NoNewPrivileges=yes",
    "ProtectSystem=strict",
    "ProtectHome=yes",
    "RuntimeDirectory=wireguard",
    // Other WireGuard devices have their sockets in the same directory.
    "RuntimeDirectoryPreserve=yes",
];
const START_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) async fn create(port: u16) -> anyhow::Result<()> {
    // wireguard-go would only log that the port is taken.
    UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port))
        .with_context(|| format!("WireGuard cannot use UDP port {port}"))
        .hint(
            "stop the program that `ss -ulpn` lists for the port, or choose another port with --network-port",
        )?;
    let Err(kernel_error) = IP.run(&["link", "add", DEVICE, "type", "wireguard"], "").await else {
        tracing::info!("created {DEVICE} with the kernel's WireGuard");
        return Ok(());
    };
    let unavailable = format!("the kernel has no WireGuard ({})", causes(&kernel_error));
    let Some(program) = WIREGUARD_GO.find() else {
        return Err(fault(
            format!("{unavailable}, and wireguard-go is not installed"),
            "use Linux 5.6 or later with the module `wireguard`, or install the package wireguard-go",
        ));
    };
    start_userspace(&program)
        .await
        .with_context(|| format!("{unavailable}, and wireguard-go does not start"))
        .hint(format!(
            "check that this machine has /dev/net/tun; `journalctl -u {USERSPACE_UNIT}` shows the cause"
        ))?;
    tracing::info!("created {DEVICE} with wireguard-go, because {unavailable}");
    Ok(())
}

async fn start_userspace(program: &Path) -> anyhow::Result<()> {
    if Path::new("/run/systemd/system").exists() {
        let program = program.to_string_lossy();
        let mut arguments = vec!["--quiet", "--collect", "--unit", USERSPACE_UNIT];
        arguments.extend(UNIT_PROPERTIES.iter().flat_map(|property| ["--property", property]));
        arguments.extend([&program, "--foreground", DEVICE]);
        SYSTEMD_RUN.run(&arguments, "").await?;
    } else {
        WIREGUARD_GO.run(&[DEVICE], "").await?;
    }
    let started = async {
        while tokio::net::UnixStream::connect(userspace::socket()).await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let result = tokio::time::timeout(START_TIMEOUT, started).await;
    result.ok().with_context(|| format!("nothing listens on {}", userspace::socket()))
}
