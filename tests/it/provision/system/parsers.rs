//! Validates every variant of every output format with the tool that consumes it on real machines.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Output};

use corediscover_base::architecture::Architecture;
use corediscover_provision::model::Spec;
use corediscover_provision::model::binary::Binary;
use corediscover_provision::model::butane::{Variant, butane};
use corediscover_provision::model::cloud_init::cloud_init;
use corediscover_provision::model::compose::compose;
use corediscover_provision::model::explain::explain;
use corediscover_provision::model::format::OutputFile;
use corediscover_provision::model::ignition::{Version, ignition};
use corediscover_provision::model::sysext::{Host, sysext};
use corediscover_provision::model::units::{Manager, unit_files};
use corediscover_provision::model::vagrant::{Machines, vagrant};
use corediscover_resolver::model::KEEP_SERVERS;
use serde_json::{Value, json};

use crate::provision::tools::{PYTHON, put, run};
use crate::provision::{SHELLS, shell_commands, specs, succeeded};
use crate::support::binary;
use crate::support::ignition::apply;

/// Equivalent of `cloud-init schema` that validates many files in one process. Warnings count as failures.
const CLOUD_INIT_SCHEMA: &str = "import sys
from cloudinit.config.schema import get_schema, validate_cloudconfig_file
schema = get_schema()
for path in sys.argv[1:]:
    validate_cloudconfig_file(path, schema)
";

/// Checks that the program succeeded without output on stderr.
#[track_caller]
fn assert_quiet_success(output: Output, about: &str) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && stderr.is_empty(), "{about}: {:?}\n{stderr}", output.status);
}

#[test]
fn cloud_init_schema_accepts_every_variant() {
    let dir = tempfile::tempdir().unwrap();
    let mut paths = Vec::new();
    for (number, spec) in specs().iter().enumerate() {
        let text = cloud_init(spec).unwrap();
        paths.push(put(dir.path(), &format!("{number}.yaml"), &text));
        paths.push(put(dir.path(), &format!("{number}-explained.yaml"), &explain(&text)));
    }
    assert_quiet_success(
        run(Command::new(PYTHON).args(["-c", CLOUD_INIT_SCHEMA]).args(&paths), "cloud-init"),
        "schema",
    );

    let check = |path: &Path| {
        run(Command::new("cloud-init").args(["schema", "--config-file"]).arg(path), "cloud-init")
    };
    assert_quiet_success(check(&paths[0]), "cloud-init schema");
    let wrong = put(dir.path(), "wrong", "#cloud-config\nwrite_files:\n  - path: 7\n    permissions: 0744\n");
    assert!(!check(&wrong).status.success(), "the schema rejects an invalid file");
}

#[test]
fn package_installation_is_retried_until_it_succeeds() {
    use std::os::unix::fs::{PermissionsExt as _, symlink};
    let read: Value = serde_saphyr::from_str(&cloud_init(&Spec::default()).unwrap()).unwrap();
    let files = read["write_files"].as_array().unwrap();
    let name = "/etc/systemd/system/corediscover-packages.service";
    let unit = files.iter().find(|file| file["path"] == name).unwrap()["content"].as_str().unwrap();
    let commands = read["runcmd"].to_string();
    assert_eq!(
        commands.matches("corediscover-packages.service").count(),
        2,
        "enabled and started: {commands}"
    );
    let dir = tempfile::tempdir().unwrap();
    let path = put(dir.path(), "corediscover-packages.service", unit);
    assert_quiet_success(
        run(Command::new("systemd-analyze").args(["verify", "--man=no"]).arg(path), "systemd"),
        unit,
    );

    // Mock apt so that its first call fails, as it would without a network or while another process holds its
    // lock.
    for program in ["sleep", "mkdir", "sed", "grep"] {
        symlink(format!("/usr/bin/{program}"), dir.path().join(program)).unwrap();
    }
    // The machine's DNS servers are in resolv.conf, which Debian's systemd-resolved package replaces.
    let servers =
        "# by DHCP\nsearch corp.example\nnameserver 127.0.0.1\nnameserver 10.0.2.3\nnameserver\t10.0.2.4\n";
    let resolv = put(dir.path(), "resolv.conf", servers);
    let kept = dir.path().join("kept");
    let apt = "#!/bin/sh\necho \"$*\" >>\"${0%/*}/log\"\nif test $1 = install; then \
               for program in dockerd resolvectl; do : >\"${0%/*}/$program\"; /usr/bin/chmod 755 \"${0%/*}/$program\"; done; elif ! test -e \"$0.ready\"; then : >\"$0.ready\"; exit 100; fi\n";
    let program = put(dir.path(), "apt-get", apt);
    fs::set_permissions(program, fs::Permissions::from_mode(0o755)).unwrap();
    // A failure of systemctl must not abort the installation.
    let systemctl = "#!/bin/sh\necho \"systemctl $*\" >>\"${0%/*}/log\"\nexit 1\n";
    let program = put(dir.path(), "systemctl", systemctl);
    fs::set_permissions(program, fs::Permissions::from_mode(0o755)).unwrap();
    for _ in 0..2 {
        for script in shell_commands(unit, "ExecStart") {
            let script = script
                .replace("/etc/resolv.conf", resolv.to_str().unwrap())
                .replace("/etc/systemd/resolved.conf.d", kept.to_str().unwrap());
            let script = format!("umask 077; {script}");
            let mut shell = Command::new("/bin/sh");
            let output = shell.args(["-c", &script]).env_clear().env("PATH", dir.path()).output().unwrap();
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        }
        let log = fs::read_to_string(dir.path().join("log")).unwrap();
        let installed = "install -y docker.io systemd-resolved libnss-resolve";
        let restarted = "systemctl --no-block restart corediscover-resolved.service";
        assert_kept(&kept, "[Resolve]\nDomains=corp.example\nDNS=10.0.2.3\nDNS=10.0.2.4\n");
        assert_eq!(
            log,
            format!("update\nupdate\n{installed}\n{restarted}\n"),
            "apt is not called again after it succeeds"
        );
    }
}

/// Checks the drop-in that preserves the original DNS servers. It must be world-readable, because
/// systemd-resolved does not run as root.
#[track_caller]
fn assert_kept(dir: &Path, text: &str) {
    use std::os::unix::fs::PermissionsExt as _;
    let file = dir.join("50-kept.conf");
    assert_eq!(fs::read_to_string(&file).unwrap(), text);
    for (path, wanted) in [(dir, 0o755), (file.as_path(), 0o644)] {
        let mode = fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode, wanted, "{}: {mode:o}", path.display());
    }
}

#[test]
fn existing_dns_servers_are_kept_in_every_shell() {
    for forbidden in ['$', '%', '\\', '\'', '!', '\n'] {
        assert!(!KEEP_SERVERS.contains(forbidden), "{forbidden:?}: {KEEP_SERVERS}");
    }
    for shell in SHELLS {
        let dir = tempfile::tempdir().unwrap();
        let (resolv, kept) = (dir.path().join("resolv.conf"), dir.path().join("kept"));
        let line = KEEP_SERVERS
            .replace("/etc/resolv.conf", resolv.to_str().unwrap())
            .replace("/etc/systemd/resolved.conf.d", kept.to_str().unwrap());
        // The umask of the user's shell must not change.
        let script = format!("set -e; umask 077; {line} && test \"$(umask)\" = 0077");
        let keep = |servers: &str| {
            put(dir.path(), "resolv.conf", servers);
            let output = Command::new(shell).args(["-c", &script]).output().unwrap();
            assert!(output.status.success(), "{shell}: {}", String::from_utf8_lossy(&output.stderr));
        };
        keep("nameserver 127.0.0.53\noptions edns0\n");
        assert!(!kept.exists(), "{shell}");
        keep("nameserver 127.0.0.1\nnameserver 10.0.2.3\nsearch corp.example\n");
        let text = "[Resolve]\nDNS=10.0.2.3\nDomains=corp.example\n";
        assert_kept(&kept, text);
        // In the second run, /etc/resolv.conf already belongs to systemd-resolved.
        keep("nameserver 127.0.0.53\nsearch .\n");
        assert_kept(&kept, text);
    }
}

#[track_caller]
fn ignition_accepts(dir: &Path, text: &str) {
    // Debian's Ignition accepts version 3.4 only under its experimental name.
    let text = text.replace("\"version\": \"3.4.0\"", "\"version\": \"3.4.0-experimental\"");
    let output = run(Command::new("ignition-validate").arg(put(dir, "a.ign", &text)), "ignition");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "", "{text}");
    assert_quiet_success(output, &text);
}

#[test]
fn ignition_validate_accepts_every_variant_without_warnings() {
    let dir = tempfile::tempdir().unwrap();
    for spec in specs() {
        for version in [Version::V3_3, Version::V3_4] {
            ignition_accepts(dir.path(), &ignition(&spec, version).unwrap());
        }
    }
    let wrong = put(
        dir.path(),
        "wrong",
        r#"{"ignition": {"version": "3.3.0"}, "storage": {"files": [{"path": "a"}]}}"#,
    );
    assert!(!run(Command::new("ignition-validate").arg(wrong), "ignition").status.success());
}

/// Serves `content` over HTTP until the test process exits.
fn serve(content: &'static [u8]) -> std::net::SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let Ok(mut stream) = stream else { continue };
            let mut request = [0; 1024];
            let _ = stream.read(&mut request).unwrap_or(0);
            let head =
                format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", content.len());
            drop(stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(content)));
        }
    });
    address
}

#[test]
fn ignition_installs_binary_units_and_presets() {
    let content: &[u8] = b"the binary";
    let sums =
        succeeded(Command::new("sh").args(["-c", "printf 'the binary' | sha512sum"]).output().unwrap());
    let digest = sums.split(' ').next().unwrap();
    let url = format!("http://{}/corediscover", serve(content));
    let spec = Spec { binary: format!("url={url},sha512={digest}").parse().unwrap(), ..Spec::default() };
    let work = tempfile::tempdir().unwrap();
    let root = apply(work.path(), &ignition(&spec, Version::default()).unwrap());
    assert_eq!(fs::read(root.join("opt/bin/corediscover")).unwrap(), content);
    let mode = fs::metadata(root.join("opt/bin/corediscover")).unwrap().permissions();
    assert_eq!(std::os::unix::fs::PermissionsExt::mode(&mode) & 0o7777, 0o755);
    let presets = fs::read_to_string(root.join("etc/systemd/system-preset/20-ignition.preset")).unwrap();
    let there = Spec { binary: Binary::default(), ..spec };
    for file in unit_files(&there, Manager::Systemd).unwrap() {
        let path = root.join("etc/systemd/system").join(file.name);
        assert_eq!(fs::read_to_string(path).unwrap(), file.text);
        assert!(presets.contains(&format!("enable {}\n", file.name)), "{presets}");
    }
}

/// Translates a generated Butane config to Ignition as Butane would. Panics on keys outside the Butane
/// specification.
fn translate(config: &Value) -> Value {
    let keys = |value: &Value, known: &[&str]| {
        let keys: Vec<&String> = value.as_object().unwrap().keys().collect();
        assert!(
            keys.iter().all(|key| known.contains(&key.as_str())),
            "{keys:?} is not a subset of {known:?}"
        );
    };
    keys(config, &["variant", "version", "storage", "systemd"]);
    let version = match (config["variant"].as_str().unwrap(), config["version"].as_str().unwrap()) {
        ("flatcar", "1.0.0") => "3.3.0",
        ("flatcar", "1.1.0") | ("fcos", "1.5.0") => "3.4.0",
        other => panic!("{other:?}"),
    };
    let mut result = json!({"ignition": {"version": version}, "systemd": config["systemd"]});
    keys(&config["systemd"], &["units"]);
    for unit in config["systemd"]["units"].as_array().unwrap() {
        keys(unit, &["name", "enabled", "contents"]);
    }
    if let Some(storage) = config.get("storage") {
        keys(storage, &["files"]);
        for file in storage["files"].as_array().unwrap() {
            keys(file, &["path", "overwrite", "mode", "contents"]);
            keys(&file["contents"], &["source", "verification"]);
            // Every download needs a digest. A data URL is part of the config.
            if !file["contents"]["source"].as_str().unwrap().starts_with("data:") {
                keys(&file["contents"]["verification"], &["hash"]);
            }
        }
        result["storage"] = storage.clone();
    }
    result
}

#[test]
fn every_butane_variant_translates_to_our_ignition_config() {
    let dir = tempfile::tempdir().unwrap();
    for spec in specs() {
        for variant in Variant::ALL {
            let text = butane(&spec, variant).unwrap();
            let read: Value = serde_saphyr::from_str(&text).unwrap();
            let made = translate(&read);
            let version: Version = made["ignition"]["version"].as_str().unwrap().parse().unwrap();
            let ours: Value = serde_json::from_str(&ignition(&spec, version).unwrap()).unwrap();
            assert_eq!(made, ours, "{text}");
            let explained: Value = serde_saphyr::from_str(&explain(&text)).unwrap();
            assert_eq!(explained["variant"], read["variant"]);
        }
        ignition_accepts(dir.path(), &ignition(&spec, Version::V3_4).unwrap());
    }
}

#[test]
fn systemd_rates_service_exposure_as_low() {
    // Maximum exposure scores in tenths, the unit that `systemd-analyze security` expects.
    let limits = [("corediscover-agent.service", 20), ("corediscover-registrator.service", 20)];
    let dir = tempfile::tempdir().unwrap();
    for spec in specs() {
        for (name, limit) in limits {
            let text = unit_files(&spec, Manager::Systemd)
                .unwrap()
                .into_iter()
                .find(|file| file.name == name)
                .unwrap()
                .text;
            let path = put(dir.path(), name, &text);
            let mut command = Command::new("systemd-analyze");
            command
                .args(["security", "--no-pager", "--offline=true", &format!("--threshold={limit}")])
                .arg(path);
            let output = run(&mut command, "systemd");
            let stdout = String::from_utf8_lossy(&output.stdout);
            assert!(output.status.success(), "{name}: {}", stdout.lines().last().unwrap_or_default());
        }
    }
}

#[test]
fn compose_accepts_every_variant() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("compose.yaml");
    let mut seen = Vec::new();
    for spec in specs() {
        let text = explain(&compose(&spec).unwrap());
        // Most binary sources produce the same image, so skip duplicates.
        if seen.contains(&text) {
            continue;
        }
        put(dir.path(), "compose.yaml", &text);
        let command = |known: bool| {
            let mut command = Command::new("docker-compose");
            command.arg("--file").arg(&file).args(["config", "--quiet"]).current_dir(dir.path());
            command
                .env_remove("MACHINE_ID")
                .env_remove("COREOS_PRIVATE_IPV4")
                .env_remove("COREOS_PUBLIC_IPV4");
            if known {
                command.envs([("MACHINE_ID", "0123"), ("COREOS_PRIVATE_IPV4", "10.0.0.1")]);
                command.env("COREOS_PUBLIC_IPV4", "192.0.2.1");
            }
            run(&mut command, "docker-compose")
        };
        assert_quiet_success(command(true), &text);
        if text.contains("${") && seen.len() < 4 {
            assert!(
                !command(false).status.success(),
                "Compose must fail if the machine's variables are unset"
            );
        }
        seen.push(text);
    }
    assert!(seen.len() > 8, "{}", seen.len());
}

/// Installs the extension in a temporary root, merges it with systemd-sysext, and lists the files in that
/// root's `/usr`.
fn merged(spec: &Spec, host: &Host, os_release: &str) -> String {
    merged_files(sysext(spec, host, None).unwrap(), os_release)
}

fn merged_files(files: Vec<OutputFile>, os_release: &str) -> String {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    put(root, "etc/os-release", os_release);
    put(root, "usr/lib/os-release", os_release);
    for file in files {
        put(&root.join("var/lib/extensions/corediscover"), &file.path, &file.text);
    }
    // A mount namespace isolates the merge from the host. systemd-sysext also needs its own /run and shared
    // mount propagation.
    let script =
        "mount -t tmpfs none /run && mount --make-rshared / && systemd-sysext --root=\"$0\" merge >&2
        find \"$0/usr\" -type f -printf '%P\\n' | sort";
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", script]).arg(root);
    let output = run(&mut command, "util-linux");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn systemd_merges_the_extension_only_on_its_target_system() {
    let flatcar = "ID=flatcar\nVERSION_ID=4593.2.5\nSYSEXT_LEVEL=1.0\n";
    let debian = "ID=debian\nVERSION_ID=12\n";
    let spec = Spec::default();
    let there = merged(&spec, &Host::default(), flatcar);
    for file in sysext(&spec, &Host::default(), None).unwrap() {
        let path = file.path.strip_prefix("usr/").unwrap();
        assert!(there.lines().any(|line| line == path), "{path} is not in: {there}");
    }
    assert_eq!(merged(&spec, &Host::default(), debian), "lib/os-release\n");
    assert!(merged(&spec, &"_any".parse().unwrap(), debian).contains("corediscover-agent.service"));
}

#[test]
fn systemd_merges_the_extension_only_on_its_architecture() {
    for architecture in Architecture::ALL {
        let files = sysext(&Spec::default(), &Host::default(), Some(architecture)).unwrap();
        let there = merged_files(files, "ID=flatcar\nSYSEXT_LEVEL=1.0\n");
        let is_own = architecture.name() == std::env::consts::ARCH;
        assert_eq!(there.contains("corediscover-agent.service"), is_own, "{architecture}: {there}");
    }
}

#[test]
fn systemd_accepts_extension_units_without_warnings() {
    let dir = tempfile::tempdir().unwrap();
    for spec in specs() {
        let mut verify = Command::new("systemd-analyze");
        verify.args(["verify", "--man=no"]).env("SYSTEMD_LOG_LEVEL", "info");
        for file in sysext(&spec, &Host::default(), None).unwrap() {
            let text = file.text.replace("/usr/bin/corediscover ", &format!("{} ", binary().display()));
            let path = put(dir.path(), Path::new(&file.path).file_name().unwrap().to_str().unwrap(), &text);
            if path.extension().is_some_and(|extension| extension == "service") {
                verify.arg(path);
            }
        }
        assert_quiet_success(run(&mut verify, "systemd"), &format!("{spec:?}"));
    }
}

#[test]
fn ruby_and_vagrant_accept_every_variant() {
    let dir = tempfile::tempdir().unwrap();
    let mut seen = Vec::new();
    for spec in specs() {
        for machines in ["1", "9"] {
            let machines: Machines = machines.parse().unwrap();
            let files = vagrant(&spec, machines, None).unwrap();
            let text = &files[0].text;
            // Most settings only affect the units.
            if seen.contains(text) {
                continue;
            }
            let path = put(dir.path(), "Vagrantfile", text);
            put(dir.path(), "corediscover", "");
            for file in &files[1..] {
                put(dir.path(), &file.path, &file.text);
            }
            let explained = put(dir.path(), "explained", &explain(text));
            for path in [path, explained] {
                let output = run(Command::new("ruby").args(["-w", "-c"]).arg(path), "ruby");
                assert_eq!(String::from_utf8_lossy(&output.stdout), "Syntax OK\n");
                assert_quiet_success(output, text);
            }
            seen.push(text.clone());
        }
    }
    assert!(seen.len() >= 4, "{}", seen.len());
    for (provider, more) in [("docker", &[][..]), ("virtualbox", &["--ignore-provider"])] {
        let mut command = Command::new("vagrant");
        command.arg("validate").args(more).current_dir(dir.path());
        command.env("VAGRANT_HOME", dir.path().join("home")).env("VAGRANT_DEFAULT_PROVIDER", provider);
        command.env("VAGRANT_CHECKPOINT_DISABLE", "1");
        let output = run(&mut command, "vagrant");
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(stdout.contains("validated successfully"), "{stdout}");
        assert!(output.status.success(), "{stdout}{}", String::from_utf8_lossy(&output.stderr));
    }
}
