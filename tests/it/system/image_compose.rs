//! The image takes the place of the images of Consul, Registrator and consul-template in a Compose file.

use super::image::{dig, image};
use crate::migrate::write;
use crate::support::docker::{docker, unique_name};
use crate::support::machine::request;
use crate::support::replay::recorded;
use crate::support::{TIMEOUT, decode_output, eventually, shell};

/// A Compose project that is removed when the test ends.
struct Project(String, tempfile::TempDir);

impl Project {
    fn compose(&self, arguments: &str) -> (i32, String, String) {
        decode_output(
            &shell(self.1.path(), &format!("docker-compose -p {} {arguments}", self.0)).output().unwrap(),
        )
    }
}

impl Drop for Project {
    fn drop(&mut self) {
        self.compose("down --volumes --timeout 0");
    }
}

#[test]
fn compose_file_for_the_original_images_works_and_dns_answers_on_both_ports() {
    image();
    let project = Project(unique_name("compose"), tempfile::tempdir().unwrap());
    let path = |name: &str| project.1.path().join(name);
    write(&path("docker-compose.yml"), recorded("replaced-images.yaml"));
    write(&path("in"), r#"{{ range service "composed" }}{{ .Port }}{{ end }}"#);
    write(&path("private.hcl"), r#"client_addr = "127.0.0.1""#);
    let (code, _, errors) = project.compose("up -d");
    assert_eq!(code, 0, "{errors}");
    eventually(TIMEOUT, "the template shows the container", || {
        std::fs::read_to_string(path("out")).ok().filter(|text| text == "80")
    });
    let address_of = |service: &str| {
        let id = project.compose(&format!("ps -q {service}")).1;
        docker(&["inspect", "-f", "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", id.trim()])
    };
    eventually(TIMEOUT, "the private agent responds", || {
        (project.compose("exec -T private consul members").0 == 0).then_some(())
    });
    let private = format!("{}:8500", address_of("private")).parse().unwrap();
    assert!(request(private, "GET", "/v1/status/leader", b"").is_none());
    for address in ["consul", "server"].map(address_of) {
        for port in ["53", "8600"] {
            eventually(TIMEOUT, "DNS answers", || {
                dig(&address, &["-p", port, "consul.service.consul"])
                    .first()?
                    .parse::<std::net::IpAddr>()
                    .ok()
            });
        }
    }
}
