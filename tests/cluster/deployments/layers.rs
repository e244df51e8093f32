//! `fleet push` sends only the missing layers, between all combinations of Docker's archive formats and image stores.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;

use serde_json::json;

use super::project::{configure_docker, restart_docker};
use super::{Workstation, assert_has, image_store};
use crate::host::Host as _;
use crate::machines::{Machine, Network, UNSTABLE};

/// Builds an image whose third layer has `line`, and makes that machine's Docker the workstation's.
fn build(workstation: &Workstation, source: &Machine, line: &str) -> String {
    let image = format!("{}:{line}", source.name);
    source.shell(&format!(
        r"cd /root/build && echo {line} >line &&
        printf 'FROM scratch\nCOPY busybox /\nCOPY large /\nCOPY line /\n' >Dockerfile &&
        DOCKER_BUILDKIT=0 docker build --quiet --tag {image} ."
    ));
    workstation.write(
        "docker",
        &format!("#!/bin/sh\nexec /usr/bin/docker exec {} docker \"$@\"\n", source.container),
    );
    std::fs::set_permissions(workstation.home.path().join("docker"), Permissions::from_mode(0o700)).unwrap();
    image
}

#[track_caller]
fn assert_is_complete(machine: &Machine, image: &str, line: &str) {
    let run = format!("docker run --rm --pull=never --network=none {image} /busybox");
    assert_eq!(machine.shell(&format!("{run} cat /line")).trim(), line);
    assert_has(&machine.shell(&format!("{run} wc -c /large")), "4000000");
    // A machine is the source for new machines.
    let saved: u64 = machine.shell(&format!("docker save {image} | wc -c")).trim().parse().unwrap();
    assert!(saved > 4_000_000, "{} saves only {saved} bytes", machine.name);
}

#[test]
fn changed_image_is_sent_without_the_layers_that_a_machine_has() {
    let network = Network::new(145);
    let [containerd] = image_store::boot(&network, [3]);
    let machines = [Machine::blank(&network, 1), Machine::of_image(UNSTABLE, &network, 2), containerd];
    let [legacy, classic, containerd] = &machines;
    for machine in [legacy, classic] {
        machine.power_on();
        machine.until_running();
    }
    configure_docker(classic, "features", json!({"containerd-snapshotter": false}));
    restart_docker(classic);
    let workstation = Workstation::new(&machines);
    for machine in &machines {
        machine.shell("mkdir /root/build && head -c 4000000 /dev/urandom >/root/build/large");
        let busybox =
            std::process::Command::new("tar").args(["-ch", "-C", "/bin", "busybox"]).output().unwrap();
        machine.lay("/root/build", &busybox.stdout);
    }
    for source in &machines {
        let first = build(&workstation, source, "first");
        workstation.run(&format!("fleetctl push {first}"));
        let second = build(&workstation, source, "second");
        let output = workstation.run(&format!("fleetctl push {second} 2>&1"));
        for target in machines.iter().filter(|target| target.name != source.name) {
            let line = output.lines().find(|line| line.starts_with(&format!("{}: received", target.name)));
            // Docker before 25 does not name the files of its archive by their digests.
            let is_whole = source.name == legacy.name && target.name == containerd.name;
            assert_has(line.expect(&output), if is_whole { " MiB)" } else { " KiB; it had 2 of 3 layers)" });
            target.shell(&format!("docker image rm {first}"));
            assert_is_complete(target, &second, "second");
        }
    }

    // These wrappers remove the earlier image after its layers have been listed.
    let image = build(&workstation, classic, "third");
    for target in [legacy, containerd] {
        target.shell(
            r#"mv /usr/bin/docker /usr/bin/real-docker &&
            printf '%s\n' '#!/bin/sh' '[ "$1" != load ] || real-docker rmi $(real-docker images -q) >/dev/null 2>&1' \
            'exec real-docker "$@"' >/usr/bin/docker && chmod +x /usr/bin/docker"#,
        );
    }
    let output = workstation.run(&format!("fleetctl push {image} 2>&1"));
    for target in [legacy, containerd] {
        assert_has(&output, &format!("{} gets all layers", target.name));
        assert_is_complete(target, &image, "third");
    }
}
