//! Real software, in Compose files like those that people publish, works as it does with Compose.
//!
//! The images consist of packages from Debian and conda-forge. Their entry points and metadata follow the official images.

mod rabbitmq;
mod traefik;
mod wordpress;

use std::path::Path;
use std::process::Command;

use crate::machines::Machine;

const ENTRYPOINT: &str = r#"ENTRYPOINT ["/entrypoint"]"#;

/// An image whose root file system `make test-all` builds.
struct Image {
    name: &'static str,
    tag: &'static str,
    /// Dockerfile instructions.
    metadata: &'static [&'static str],
}

impl Image {
    /// Imports the image as `localhost/NAME:TAG`. With that registry, an unintended pull does not leave the machine.
    fn import(&self, machine: &Machine) {
        let Self { name, tag, metadata } = self;
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("target/stack-images/{name}.tar"));
        let tar = std::fs::read(path).expect("`make test-all` builds the image");
        let image = format!("localhost/{name}:{tag}");
        machine.image(&image, &tar, &[]);
        // `docker import` of Docker 20.10 cannot set STOPSIGNAL. The legacy builder needs no plugin.
        let build = r#"printf '%s\n' "FROM $0" "$@" | DOCKER_BUILDKIT=0 docker build --quiet --tag "$0" -"#;
        machine.run(&[&["sh", "-c", build, &image], *metadata].concat());
    }
}

/// Runs curl on this host, and returns the response's body or the error.
fn curl(arguments: &[&str]) -> Result<String, String> {
    let output = Command::new("curl")
        .args(["-sS", "--fail-with-body", "--noproxy", "*", "--max-time", "120"])
        .args(arguments)
        .output()
        .unwrap();
    let [body, error] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    if output.status.success() { Ok(body.into_owned()) } else { Err(format!("{error}{body:.300}")) }
}

/// Like [`curl`], for a response in JSON.
fn curl_json<T: serde::de::DeserializeOwned>(arguments: &[&str]) -> Result<T, String> {
    let body = curl(arguments)?;
    serde_json::from_str(&body).map_err(|error| format!("{error} in {body:.300}"))
}
