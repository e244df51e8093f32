//! Traefik finds containers through Docker's socket, so it routes only to those on its own machine.

use super::{ENTRYPOINT, Image, curl};
use crate::deployments::boot;
use crate::deployments::project::Project;
use crate::host::Host as _;
use crate::machines::{Machine, Network, TIMEOUT};
use crate::wait::until_ok;

const TRAEFIK: Image =
    Image { name: "traefik", tag: "3", metadata: &[r#"ENTRYPOINT ["/bin/traefik"]"#, "EXPOSE 80"] };
const WHOAMI: Image = Image { name: "whoami", tag: "1", metadata: &[ENTRYPOINT, "EXPOSE 80"] };

/// Each service and its host name. Traefik derives the second name from the labels that Compose gives to a container.
const ROUTES: [(&str, &str); 2] = [("shop", "shop.test"), ("wiki", "wiki-edge.test")];

#[test]
fn services_are_routed_by_their_labels_through_an_update_and_a_reboot() {
    let network = Network::new(144);
    let machines = boot(&network, [1, 2, 3]);
    for machine in &machines {
        TRAEFIK.import(machine);
        WHOAMI.import(machine);
    }
    let project = Project::new(&machines);
    project.form_cluster();
    project.deploy(&compose(1, "INFO"));
    until_routed(&machines, 1);

    // The running Traefik must find the new containers, and a new Traefik must find the running ones.
    project.deploy(&compose(2, "INFO"));
    until_routed(&machines, 2);
    project.deploy(&compose(2, "WARN"));
    until_routed(&machines, 2);

    project.home("traefik", &machines).reboot();
    until_routed(&machines, 2);
    project.until_state("", "healthy");
}

fn compose(version: u32, log_level: &str) -> String {
    format!(
        r#"name: edge
services:
  traefik:
    image: localhost/traefik:3
    restart: unless-stopped
    command:
      - --global.checknewversion=false
      - --global.sendanonymoususage=false
      - --log.level={log_level}
      - --providers.docker=true
      - --providers.docker.exposedbydefault=false
      - --providers.docker.defaultrule=Host(`{{{{ normalize .Name }}}}.test`)
      - --entrypoints.web.address=:80
    ports:
      - "80:80"
    volumes:
      - /var/run/docker.sock:/var/run/docker.sock:ro
  shop:
    image: localhost/whoami:1
    restart: unless-stopped
    environment:
      WHOAMI_NAME: shop {version}
    labels:
      - traefik.enable=true
      - traefik.http.routers.shop.rule=Host(`shop.test`)
      - traefik.http.routers.shop.entrypoints=web
      - traefik.http.services.shop.loadbalancer.server.port=80
  wiki:
    image: localhost/whoami:1
    restart: unless-stopped
    environment:
      WHOAMI_NAME: wiki {version}
    labels:
      - traefik.enable=true
"#
    )
}

/// Waits until port 80 of every machine leads to this version of both services.
#[track_caller]
fn until_routed(machines: &[Machine], version: u32) {
    for machine in machines {
        let url = format!("http://{}/", machine.address);
        for (service, host) in ROUTES {
            until_ok(TIMEOUT, || match curl(&[&format!("-HHost: {host}"), &url]) {
                Ok(body) if body == format!("{service} {version}") => Ok(()),
                other => Err(format!("the response for {host} on {} is {other:?}", machine.name)),
            });
        }
    }
}
