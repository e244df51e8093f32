//! Debian's `docker-registry` with a password, on the host's address in the machines' network.

use std::process::{Child, Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use corediscover_host::files::{MODE_PRIVATE, write_atomic};
use serde_json::json;

use crate::host::Host as _;
use crate::machines::{BRIDGE, Machine, Network};
use crate::story::import_busybox;

pub(super) const PASSWORD: &str = "registry-secret-5120";
/// The bcrypt hash of [`PASSWORD`].
const HTPASSWD: &str = "deploy:$2b$04$sEOx1qD0tGZ8kHWRy0UthulJUxBcM5o/u2W5pALqgB7j1476/S9Lu\n";
const SERVER: &str = r#"CMD ["/bin/sh","-c","echo serving $(busybox cat /site/index.html); trap exit TERM; httpd -f -h /site & wait"]"#;

/// The login in the form of Docker's `config.json`.
pub(super) fn encoded_login() -> String {
    STANDARD.encode(format!("deploy:{PASSWORD}"))
}

pub(crate) struct Registry {
    pub(crate) address: String,
    process: Child,
    _directory: tempfile::TempDir,
}

impl Registry {
    /// Starts a registry with the image `web:1`. Afterwards no machine has that image or a login.
    pub(crate) fn start(network: &Network, machines: &[Machine]) -> Self {
        let (address, directory) = (format!("{}:5443", network.host()), tempfile::tempdir().unwrap());
        let path = |name| directory.path().join(name);
        let settings = json!({
            "version": "0.1",
            "storage": {"filesystem": {"rootdirectory": path("images")}},
            "http": {"addr": address},
            "auth": {"htpasswd": {"realm": "test", "path": path("htpasswd")}},
        });
        write_atomic(&path("htpasswd"), HTPASSWD.as_bytes(), MODE_PRIVATE).unwrap();
        write_atomic(&path("config.yml"), settings.to_string().as_bytes(), MODE_PRIVATE).unwrap();
        let mut command = Command::new("docker-registry");
        command.arg("serve").arg(path("config.yml")).stdout(Stdio::null()).stderr(Stdio::null());
        let process = command.spawn().expect("the Debian package docker-registry is installed");
        let registry = Self { address, process, _directory: directory };

        let daemon = json!({"bip": format!("{BRIDGE}/16"), "insecure-registries": [registry.address]});
        for machine in machines {
            machine.shell(&format!("echo '{daemon}' >/etc/docker/daemon.json && systemctl reload docker"));
        }
        let (builder, image) = (&machines[0], registry.image());
        import_busybox(builder, &image, &[SERVER]);
        builder.shell(&format!("mkdir /run/login && echo '{}' >/run/login/config.json", registry.login()));
        builder.until(&["docker", "--config", "/run/login", "push", &image], |_| true);
        builder.shell(&format!("docker rmi {image} && rm -r /run/login"));
        registry
    }

    pub(crate) fn image(&self) -> String {
        format!("{}/web:1", self.address)
    }

    /// The file that `docker login` writes.
    pub(crate) fn login(&self) -> String {
        json!({"auths": {&self.address: {"auth": encoded_login()}}}).to_string()
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        // Both calls fail only if the process has already exited.
        drop(self.process.kill());
        drop(self.process.wait());
    }
}
