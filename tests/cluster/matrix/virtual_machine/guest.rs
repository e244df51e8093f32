//! Runs the virtual machine under QEMU, and runs commands on it over SSH.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use corediscover_host::files::write_atomic;
use tempfile::TempDir;

use super::network::{ADDRESS, MAC, NAME, Process, TAP};
use crate::host::Host;
use crate::over_ssh::vagrant_key;
use crate::wait::eventually;

/// Timeout of a boot with an emulated CPU on a busy host.
const BOOT_TIMEOUT: Duration = Duration::from_mins(20);
/// systemd's timeouts are raised, because an emulated CPU on a busy host can exceed the defaults.
const KERNEL_PARAMETERS: &str = "console=ttyS0 root=/dev/vda rw quiet mitigations=off systemd.show_status=1 \
    systemd.default_timeout_start_sec=900 systemd.default_device_timeout_sec=900";
const SSH_OPTIONS: &[&str] = &[
    // All commands share one connection, because a key exchange is slow on an emulated CPU.
    "-oControlMaster=auto",
    "-oControlPersist=60",
    "-oBatchMode=yes",
    "-oIdentitiesOnly=yes",
    "-oIdentityAgent=none",
    "-oStrictHostKeyChecking=no",
    "-oUserKnownHostsFile=/dev/null",
    "-oLogLevel=ERROR",
    "-oConnectTimeout=60",
    "-oServerAliveInterval=10",
    "-oServerAliveCountMax=24",
];
const BOOT_ID: &str = "cat /proc/sys/kernel/random/boot_id";
const DIAGNOSTICS: &str = "systemctl --failed; systemctl list-jobs; cloud-init status --long
    journalctl --no-pager -o short-monotonic -u 'corediscover-*' -n 40";

/// A running virtual machine. Its disk is unchanged afterwards, because QEMU writes to a temporary file.
pub(crate) struct VirtualMachine {
    qemu: Mutex<Process>,
    /// Contains the SSH key and the socket of the shared connection.
    ssh_dir: TempDir,
}

impl VirtualMachine {
    /// Boots the machine with an additional kernel parameter, and waits until all units have started.
    pub(super) fn boot(parameter: &str) -> Self {
        Self::boot_with_disks(parameter, &[])
    }

    /// The files in `disks` become `/dev/vdb`, `/dev/vdc` and so on.
    pub(crate) fn boot_with_disks(parameter: &str, disks: &[&Path]) -> Self {
        let files = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/vm");
        assert!(files.join("stamp").exists(), "target/vm is missing: tests/cluster/vm/build creates it");
        let ssh_dir = tempfile::tempdir().unwrap();
        write_atomic(&ssh_dir.path().join("key"), &vagrant_key(), 0o600).unwrap();
        let parameters = format!("{KERNEL_PARAMETERS} {parameter}");
        let nic = format!("tap,ifname={TAP},script=no,downscript=no,model=virtio-net-pci,mac={MAC}");
        // With two emulated CPUs, QEMU 7.2 can crash early in the boot.
        let mut arguments = vec!["-machine", "q35", "-accel", accelerator(), "-m", "1536", "-smp", "1"];
        arguments.extend(["-nodefaults", "-display", "none", "-serial", "stdio"]);
        arguments.extend(["-kernel", "kernel", "-initrd", "initrd", "-append", &parameters]);
        arguments.extend(["-drive", "file=disk,format=raw,if=virtio,snapshot=on"]);
        let drives: Vec<String> =
            disks.iter().map(|disk| format!("file={},format=raw,if=virtio", disk.display())).collect();
        arguments.extend(drives.iter().flat_map(|drive| ["-drive", drive]));
        arguments.extend(["-nic", &nic, "-device", "virtio-rng-pci"]);
        let qemu = Mutex::new(Process::start("qemu-system-x86_64", &arguments, &files));
        let vm = Self { qemu, ssh_dir };
        vm.until_running("");
        vm
    }

    /// Waits until systemd has started all units without a failure, in another boot than `previous_boot`.
    fn until_running(&self, previous_boot: &str) {
        eventually(BOOT_TIMEOUT, &format!("{NAME} finishes booting"), || {
            self.qemu.lock().unwrap().assert_running();
            let output = self.try_shell(&format!("{BOOT_ID}; systemctl is-system-running"));
            let output = String::from_utf8_lossy(&output.stdout);
            let (_, state) = output.trim_end().split_once('\n').filter(|(boot, _)| *boot != previous_boot)?;
            assert_ne!(state, "degraded", "{NAME}: {}", self.shell("systemctl --failed"));
            (state == "running").then_some(())
        });
    }

    fn ssh(&self) -> Command {
        let mut command = Command::new("ssh");
        command.args(["-F", "/dev/null", "-l", "root"]).args(SSH_OPTIONS);
        command.arg("-i").arg(self.ssh_dir.path().join("key"));
        command.arg("-S").arg(self.ssh_dir.path().join("control"));
        command
    }

    /// Closes the shared SSH connection.
    fn disconnect(&self) {
        // This fails only if there is no connection.
        drop(self.ssh().args(["-O", "exit", ADDRESS]).output());
    }
}

impl Host for VirtualMachine {
    fn name(&self) -> &str {
        NAME
    }

    fn address(&self) -> &str {
        ADDRESS
    }

    fn try_shell(&self, script: &str) -> Output {
        self.ssh().args([ADDRESS, script]).output().expect("ssh is installed (openssh-client)")
    }

    fn write(&self, path: &str, content: &[u8]) {
        let script = format!("cat >'{path}' && chmod 0755 '{path}'");
        let mut ssh = self.ssh().args([ADDRESS, &script]).stdin(Stdio::piped()).spawn().unwrap();
        let written = ssh.stdin.take().unwrap().write_all(content);
        assert!(ssh.wait().unwrap().success() && written.is_ok(), "{NAME}: cannot write {path}");
    }

    fn reboot(&self) {
        let boot = self.shell(BOOT_ID);
        // The connection ends with the machine, so the result does not matter.
        drop(self.try_shell("systemctl --no-block reboot"));
        self.disconnect();
        self.until_running(&boot);
    }
}

impl Drop for VirtualMachine {
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Ok(output) = self.ssh().args([ADDRESS, DIAGNOSTICS]).output()
        {
            // There is no other place to report that this failed.
            drop(std::io::stderr().lock().write_all(&output.stdout));
        }
        self.disconnect();
    }
}

/// Returns `kvm` if the host can run the machine natively, and otherwise `tcg`, QEMU's emulator.
///
/// `/dev/kvm` alone is not enough. PVM provides it without the CPU's virtualization extensions, and Debian's
/// kernel does not boot there.
fn accelerator() -> &'static str {
    let cpu = fs::read_to_string("/proc/cpuinfo").unwrap();
    let has_extensions = cpu.split_whitespace().any(|flag| matches!(flag, "vmx" | "svm"));
    let has_device = File::options().read(true).write(true).open("/dev/kvm").is_ok();
    if has_extensions && has_device { "kvm" } else { "tcg" }
}
