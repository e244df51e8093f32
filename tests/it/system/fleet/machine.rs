//! A simulated SSH target: a real sshd with its own keys, running in separate mount, PID and UTS namespaces.
//!
//! systemctl and journalctl are small mocks that record their calls; the cluster tests use the real ones.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::support::{Running, bare_command, corediscover, decode_output, eventually, loopback, shell};

/// Timeout that is long enough for a busy host.
pub(super) const TIMEOUT: Duration = Duration::from_mins(2);
/// sshd must be started with its full path.
const SSHD: &str = "/usr/sbin/sshd";
/// Parent of the machines' directories. sshd ignores keys under a world-writable directory such as /tmp.
const ROOT: &str = "/srv";

/// Script that sets up a machine in the directory `$1` with the host name `$2`, sources its optional `more`
/// file, and executes sshd.
const INIT: &str = r#"set -e
mount --make-rprivate /
hostname "$2"
[ -d "$1/etc" ] || cp -a /etc "$1/etc"
mount --bind "$1/etc" /etc
mount --bind "$1/machine-id" /etc/machine-id
mount --bind "$1/system" /etc/systemd/system
mount --bind "$1/lib" /var/lib
mount --bind "$1/opt" /opt
mount --bind "$1/systemctl" /usr/bin/systemctl
mount --bind "$1/journalctl" /usr/bin/journalctl
# Hide the test user's shell startup file from this machine. HOME is unset here, so `~` cannot be used.
bashrc=$(getent passwd 0 | cut -d: -f6)/.bashrc
if [ -e "$bashrc" ]; then mount --bind /dev/null "$bashrc"; fi
mount -t tmpfs none /run
mount -t tmpfs none /usr/local/bin
mkdir -p /run/sshd /run/systemd/system
if [ -e "$1/more" ]; then . "$1/more"; fi
exec /usr/sbin/sshd -D -e -f "$1/sshd_config"
"#;

/// Mock of systemctl that records calls and unit states. Only agents, proxies and the tokens unit are really started.
const SYSTEMCTL: &str = r#"#!/bin/sh
echo "$*" >>/var/lib/systemctl.log
mkdir -p /var/lib/state
asked="$*"
words=
for word; do case $word in -*) ;; *) words="$words $word" ;; esac; done
set -- $words
verb=$1
shift
code=0
agent_ends() {
  if [ -e "/var/lib/state/$1.pid" ]; then kill -9 "$(cat "/var/lib/state/$1.pid")" 2>/dev/null; fi
  rm -f "/var/lib/state/$1.pid"
}
case $verb in
  add-wants)
    target=$1
    shift
    mkdir -p "/etc/systemd/system/$target.wants"
    for unit; do ln -sf "../$unit" "/etc/systemd/system/$target.wants/$unit"; done ;;
  show)
    for unit; do
      # Like systemd 219, the oldest one that the units support.
      case $asked in *--value*MainPID* | *MainPID*--value*) echo "unrecognized option '--value'" >&2; exit 1 ;; esac
      case $asked in *MainPID*) echo "MainPID=$(cat "/var/lib/state/$unit.pid" 2>/dev/null || echo 0)"; continue ;; esac
      load=not-found
      if [ -e "/etc/systemd/system/$unit" ]; then load=loaded; fi
      active=$(cat "/var/lib/state/$unit" 2>/dev/null || echo inactive)
      case $active in active) sub=running ;; failed) sub=failed ;; *) sub=dead ;; esac
      case $asked in *=Id,*) echo "Id=$unit" ;; esac
      printf 'LoadState=%s\nActiveState=%s\nSubState=%s\n' "$load" "$active" "$sub"
      [ $# = 1 ] || echo
    done ;;
  cat)
    for unit; do cat "/etc/systemd/system/$unit" "/etc/systemd/system/$unit.d"/*.conf 2>/dev/null; done ;;
  enable)
    mkdir -p /etc/systemd/system/multi-user.target.wants
    for unit; do ln -sf "../$unit" "/etc/systemd/system/multi-user.target.wants/$unit"; done ;;
  disable)
    for unit; do rm -f "/etc/systemd/system/multi-user.target.wants/$unit"; done
    case $asked in *--now*) "$0" stop "$@" ;; esac ;;
  daemon-reload)
    if [ -e /var/lib/reload-fails ]; then echo "Failed to reload daemon" >&2; exit 1; fi ;;
  is-active)
    for unit; do [ "$(cat "/var/lib/state/$unit" 2>/dev/null)" = active ] || code=3; done ;;
  start | restart)
    for unit; do
      file="/etc/systemd/system/$unit"
      if [ ! -e "$file" ]; then echo "Unit $unit not found." >&2; exit 5; fi
      if grep -q '^ExecStart=/bin/crash' "$file"; then echo failed >"/var/lib/state/$unit"; continue; fi
      if grep -q '^ExecStart=/bin/false' "$file"; then
        echo failed >"/var/lib/state/$unit"
        echo "Job for $unit failed" >&2
        exit 1
      fi
      if grep -Eq '^ExecStart=/opt/bin/corediscover (agent|pass-tokens|proxy)' "$file"; then
        if [ "$verb" = start ] && [ -e "/var/lib/state/$unit.pid" ]; then continue; fi
        agent_ends "$unit"
        # As for a unit with DynamicUser and StateDirectory.
        mkdir -p /var/lib/private/corediscover
        ln -sfn private/corediscover /var/lib/corediscover
        # As for a unit with RuntimeDirectory, into which root copies files before the unit starts.
        mkdir -p -m 0700 /run/corediscover-etcd
        sed -n 's/^ExecStartPre=+//p' "$file" | sh
        if [ "$unit" = corediscover-tokens.service ]; then mkdir -p -m 0755 /run/corediscover-tokens; fi
        line=$(sed -n '/^ExecStart=/,$p' "$file" | sed '/[^\\]$/q' | sed 's/^ExecStart=//; s/\\$//' | tr '\n' ' ')
        variables=$(cat "$file.d"/*.conf 2>/dev/null | sed -n 's/^Environment=//p')
        setsid env $variables sh -c "exec $line" </dev/null >>/var/lib/agent.log 2>&1 &
        echo $! >"/var/lib/state/$unit.pid"
      fi
      echo active >"/var/lib/state/$unit"
    done ;;
  try-restart)
    if [ -e /var/lib/refuses ]; then echo "Job for $* failed" >&2; exit 1; fi
    for unit; do
      if [ -e "/var/lib/state/$unit.pid" ]; then "$0" restart "$unit"; fi
    done ;;
  stop)
    for unit; do agent_ends "$unit"; echo inactive >"/var/lib/state/$unit"; done ;;
  status)
    for unit; do echo "* $unit - $(cat "/var/lib/state/$unit" 2>/dev/null || echo inactive)"; done ;;
esac
exit $code
"#;

/// Mock of journalctl: prints its arguments, or the agent's output.
const JOURNALCTL: &str = r#"#!/bin/sh
echo "journal: $*"
cat /var/lib/agent.log 2>/dev/null
exit 0
"#;

/// A running machine.
pub(super) struct Machine {
    pub(super) name: String,
    pub(super) address: SocketAddr,
    dir: tempfile::TempDir,
    process: Option<Running>,
    launcher: Vec<String>,
}

impl Machine {
    /// Creates a machine with its own loopback address. It uses a port above 1024, because lower ports belong
    /// to the host.
    pub(super) fn new(name: &str) -> Self {
        Self::at(name, (loopback(), 2222).into(), Vec::new())
    }

    /// Creates a machine at this address, started through the command `launcher`.
    pub(super) fn at(name: &str, address: SocketAddr, launcher: Vec<String>) -> Self {
        assert!(Path::new(SSHD).exists(), "{SSHD} is missing: install the Debian package openssh-server");
        assert!(
            nix::unistd::geteuid().is_root(),
            "this test creates mount namespaces: run the tests as root"
        );
        let dir = tempfile::tempdir_in(ROOT).unwrap();
        let machine = Self { name: name.to_owned(), address, dir, process: None, launcher };
        for name in ["system", "lib", "opt"] {
            fs::create_dir(machine.path(name)).unwrap();
        }
        let id: String = name.bytes().cycle().take(16).map(|byte| format!("{byte:02x}")).collect();
        machine.put("machine-id", &format!("{id}\n"), 0o644);
        machine.put("systemctl", SYSTEMCTL, 0o755);
        machine.put("journalctl", JOURNALCTL, 0o755);
        machine.put("authorized_keys", "", 0o600);
        machine.new_host_key("ed25519");
        machine.configure("");
        machine
    }

    /// Writes the configuration of sshd with `more` first, since sshd uses the first value of a setting.
    pub(super) fn configure(&self, more: &str) {
        let dir = self.dir.path().display();
        let keys: Vec<String> = ["ed25519", "rsa"]
            .map(|kind| self.path(&format!("host_{kind}")))
            .iter()
            .filter(|path| path.exists())
            .map(|path| format!("HostKey {}\n", path.display()))
            .collect();
        let (ip, port) = (self.address.ip(), self.address.port());
        let text = format!(
            "{more}\nListenAddress {ip}\nPort {port}\n{}PidFile none\nAuthorizedKeysFile {dir}/authorized_keys\n\
             StrictModes yes\nLogLevel VERBOSE\nUsePAM no\nPasswordAuthentication no\nKbdInteractiveAuthentication no\n\
             PermitRootLogin prohibit-password\n",
            keys.concat()
        );
        self.put("sshd_config", &text, 0o600);
    }

    /// Creates a host key of this type, replacing any existing one.
    pub(super) fn new_host_key(&self, kind: &str) {
        let path = self.path(&format!("host_{kind}"));
        // The first time there is no key to remove.
        drop(fs::remove_file(&path));
        key(&path, kind, "");
    }

    /// Allows the owner of this key to log in as root.
    pub(super) fn authorize(self, key: &Path) -> Self {
        let public = fs::read_to_string(key.with_extension("pub")).unwrap();
        self.put("authorized_keys", &public, 0o600);
        self
    }

    /// Also allows the owner of this key to log in as `core`, for whom sudo requires a password.
    pub(super) fn with_user(self, key: &Path) -> Self {
        let machine = self.authorize(key);
        let users = fs::read_to_string("/etc/passwd").unwrap();
        machine.put("passwd", &format!("{users}core:x:4711:4711::/:/bin/sh\n"), 0o644);
        fs::create_dir(machine.path("bin")).unwrap();
        fs::set_permissions(machine.path("bin"), fs::Permissions::from_mode(0o755)).unwrap();
        machine.put("bin/sudo", "#!/bin/sh\necho 'sudo: a password is required' >&2\nexit 1\n", 0o755);
        let more = "mount --bind \"$1/passwd\" /etc/passwd\nmount --bind \"$1/bin\" /usr/local/bin\n";
        machine.put("more", more, 0o644);
        // `core` cannot read a file that only root may read.
        let keys = machine.path("authorized_keys").display().to_string();
        machine.configure(&format!(
            "AuthorizedKeysCommand /bin/cat {keys}\nAuthorizedKeysCommandUser root\nSetEnv PATH=/usr/local/bin:/usr/bin:/bin"
        ));
        machine
    }

    /// Starts the machine and waits until sshd listens.
    pub(super) fn start(mut self) -> Self {
        self.power_on();
        self
    }

    /// As [`Machine::start`], for a machine that was stopped.
    pub(super) fn power_on(&mut self) {
        let words = ["unshare", "--mount", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"];
        let mut line: Vec<String> = self.launcher.clone();
        line.extend(words.map(str::to_owned));
        line.extend(["sh", "-c", INIT, "sh"].map(str::to_owned));
        line.push(self.dir.path().display().to_string());
        line.push(self.name.clone());
        let log = fs::File::create(self.path("sshd.log")).unwrap();
        let mut command = bare_command(&line[0]);
        command.args(&line[1..]).stdout(Stdio::null()).stderr(log);
        self.process = Some(Running::start(&self.name, &mut command));
        let address = self.address;
        if self.launcher.is_empty() {
            eventually(TIMEOUT, "sshd listens", || TcpStream::connect(address).ok());
        } else {
            eventually(TIMEOUT, "sshd listens", || {
                self.sshd_log().contains("Server listening").then_some(())
            });
        }
    }

    /// Cuts the machine's power. On loopback, waits until the port is free for the next sshd.
    pub(super) fn power_off(&mut self) {
        self.process = None;
        if self.launcher.is_empty() {
            eventually(TIMEOUT, "sshd stops listening", || {
                TcpStream::connect(self.address).is_err().then_some(())
            });
        }
    }

    /// The log of sshd.
    pub(super) fn sshd_log(&self) -> String {
        fs::read_to_string(self.path("sshd.log")).unwrap_or_default()
    }

    /// Returns the path of a file in the machine's directory.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns the content of a file on the machine, or an empty string if it does not exist.
    pub(super) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    /// The machine's entry for `--machines`.
    pub(super) fn target(&self) -> String {
        format!("root@{}", self.address)
    }

    /// Writes a file in the machine's directory.
    pub(super) fn put(&self, name: &str, text: &str, mode: u32) {
        let path = self.path(name);
        corediscover_host::files::write_atomic(&path, text.as_bytes(), mode).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }
}

/// Generates an SSH key pair of this type.
pub(super) fn key(path: &Path, kind: &str, passphrase: &str) {
    let output = Command::new("ssh-keygen")
        .args(["-q", "-t", kind, "-N", passphrase, "-C", "a test", "-f"])
        .arg(path)
        .output()
        .expect("ssh-keygen is installed (openssh-client)");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// A local user of `fleet`, with a home directory and an SSH key.
pub(super) struct User {
    pub(super) home: tempfile::TempDir,
}

impl User {
    /// Creates a user with an Ed25519 key and no known hosts.
    pub(super) fn new() -> Self {
        let user = Self::without_key();
        key(&user.key(), "ed25519", "");
        user
    }

    /// Creates a user with an empty `.ssh` directory.
    pub(super) fn without_key() -> Self {
        let home = tempfile::tempdir().unwrap();
        fs::create_dir(home.path().join(".ssh")).unwrap();
        Self { home }
    }

    /// Path of the private key.
    pub(super) fn key(&self) -> PathBuf {
        self.home.path().join(".ssh/id_ed25519")
    }

    /// Path of the `known_hosts` file.
    pub(super) fn known_hosts(&self) -> PathBuf {
        self.home.path().join(".ssh/known_hosts")
    }

    /// Builds a `corediscover fleet` command that uses the user's home directory.
    pub(super) fn command(&self, words: &[&str]) -> Command {
        let mut command = corediscover();
        command.env("HOME", self.home.path()).env("USER", "root").arg("fleet").args(words);
        command
    }

    /// Runs a shell command line in the user's home directory. Returns the exit code, stdout and stderr.
    pub(super) fn run_shell(&self, line: &str) -> (i32, String, String) {
        let mut command = shell(self.home.path(), line);
        decode_output(&command.env("HOME", self.home.path()).env("USER", "root").output().unwrap())
    }

    /// Runs the command; returns exit code, stdout and stderr.
    pub(super) fn fleet(&self, words: &[&str]) -> (i32, String, String) {
        decode_output(&self.command(words).output().unwrap())
    }

    /// Runs the command on these machines, whose host keys are trusted; it must succeed. Returns stdout.
    #[track_caller]
    pub(super) fn run_ok(&self, machines: &[&Machine], words: &[&str]) -> String {
        let (code, stdout, stderr) = self.on(machines, words);
        assert_eq!(code, 0, "{words:?}: {stdout}{stderr}");
        stdout
    }

    /// Runs the command on these machines, whose host keys are trusted.
    pub(super) fn on(&self, machines: &[&Machine], words: &[&str]) -> (i32, String, String) {
        let targets: Vec<String> = machines.iter().map(|machine| machine.target()).collect();
        let list = targets.join(",");
        self.fleet(&[&["--accept-new", "--machines", &list], words].concat())
    }
}

/// An unused loopback address.
pub(super) fn unused_address() -> Ipv4Addr {
    loopback()
}
