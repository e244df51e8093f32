//! A cluster that starts without the scheduler, adopts its units, grows, changes its signers and shrinks.

use super::{Workstation, assert_has, boot, holder, main_pid};
use crate::machines::{Machine, Network};
use crate::released::ProvisionServer;

#[test]
fn running_cluster_adopts_units_changes_signers_and_drains_before_a_removal() {
    let network = Network::new(20);
    let machines = boot(&network, [1, 2, 3]);
    let [one, two, three] = &machines;
    let mut operator = Workstation::new(&machines);
    operator.machines = "./hosts".to_owned();
    operator.write("hosts", "host-1\nhost-2 role=web\n");
    operator.write_unit("old", "MachineMetadata=hostname=host-1 hostname=host-2");
    operator.run("fleetctl up; fleetctl --machines host-1 start old; fleetctl --machines host-2 start old");
    assert_has(&operator.run("fleetctl doctor || true"), "old.service runs on 2 machines");
    let pid = main_pid(two, "old");
    operator.run("fleetctl --machines host-1 destroy old; fleetctl up --scheduler");
    assert_has(&operator.expect(1, "fleetctl start old"), "fleet adopt old.service");
    operator.run("fleetctl adopt old");
    two.run(&["test", "!", "-e", "/etc/systemd/system/old.service"]);

    assert_has(&operator.run("fleetctl --machines host-1 status old"), "active (running)");
    for name in ["old", "host-2"] {
        let line = format!("COREDISCOVER_MACHINES= fleetctl -tunnel host-1 ssh {name} uname -n");
        assert_eq!(operator.run(&line), "host-2\n");
    }
    assert_has(&operator.run("COREDISCOVER_MACHINES= fleetctl status host-1 || true"), "Leader ");
    let typo = "mkdir typo; (cat old.service; echo MachineOf=bd.service) >typo/old.service; fleetctl start --replace typo/old";
    assert_has(&operator.expect(1, typo), "host-2: it does not have bd.service");

    operator.write_unit("job@", "MachineMetadata=role=web");
    let on_two = format!("on {}.../{}", &two.machine_id()[..8], two.address);
    assert_eq!(
        operator.run("fleetctl submit job@; rm job@.service; for verb in load start stop unload destroy; do fleetctl $verb job@1; done"),
        format!(
            "Unit job@.service inactive\nUnit job@1.service loaded {on_two}\nUnit job@1.service launched {on_two}\n\
             Unit job@1.service loaded {on_two}\nUnit job@1.service inactive\nDestroyed job@1.service\n"
        )
    );
    operator.write("bad.service", "[Service]\nExecStart=bin/bad\n");
    assert_has(&operator.expect(1, "fleetctl submit bad"), "bad.service: line 2: ");
    operator
        .write("broken.service", "[Service]\nType=oneshot\nExecStart=false\n[Unit]\nRefuseManualStop=yes");
    operator.write_unit(
        "needy",
        "MachineOf=broken.service\n[Unit]\nRequires=broken.service\nAfter=broken.service",
    );
    assert_has(
        &operator.expect(1, "fleetctl start broken needy"),
        "it requires broken.service, which has failed",
    );
    operator.run("fleetctl stop needy broken; fleetctl destroy needy broken absent");
    operator.write_unit("ssh", "");
    assert_has(&operator.expect(1, "fleetctl start ssh"), "/systemd/system/ssh.service exists already");

    operator.write_unit("log", "Global=true");
    operator.run("fleetctl destroy ssh; fleetctl start log; echo host-3 >>hosts; fleetctl up");
    let first = main_pid(holder([three], "log"), "log");
    operator.run("echo '# changed' >>log.service; fleetctl start --replace log");
    assert_ne!(main_pid(three, "log"), first);

    operator.run("ssh-keygen -qt ed25519 -N '' -f new; ssh-keygen -yf .ssh/id_rsa >first.pub; fleetctl cat job@ >job@.service");
    let sign_again = "fleetctl --signing-key new submit --replace old log job@";
    assert_has(&operator.expect(1, sign_again), "no machine accepts");
    assert_has(&operator.expect(1, "fleetctl signers remove first.pub"), "this key has signed");
    operator.run(&format!("fleetctl signers add new.pub; {sign_again}; fleetctl signers remove first.pub"));
    assert_has(&operator.expect(1, "fleetctl start job@2"), "no machine accepts");
    assert_eq!(main_pid(two, "old"), pid);

    operator.run("fleetctl --signing-key new start job@2");
    assert_has(&operator.expect(1, "fleetctl down host-2"), "host-1: it does not have the metadata role=web");
    assert_has(&operator.expect(1, "fleetctl drain host-2"), "nothing was changed");
    assert_eq!(main_pid(two, "old"), pid);
    assert!(!one.run(&["corediscover", "status"]).contains("receives no units"));
    operator.run("fleetctl destroy job@2; fleetctl down host-2");
    assert_eq!(["old", "log"].map(|unit| main_pid(two, unit)), [None, None]);
    holder([one, three], "old");
    assert_eq!(one.run(&["corediscover", "fleet", "list-machines", "--no-legend"]).lines().count(), 2);
    operator.run("fleetctl down host-1 host-3");
    assert_eq!(main_pid(one, "log"), None);
}

#[test]
fn user_data_starts_the_executor_with_its_signers() {
    let network = Network::new(21);
    let machines = [Machine::blank(&network, 1)];
    let ([machine], operator) = (&machines, Workstation::new(&machines));
    let key = operator.run("ssh-keygen -yf .ssh/id_rsa");
    let settings = ["--servers", "1", "--join", &machine.address, "--scheduler", "--signer", &key];
    let server = ProvisionServer::start(&network.host(), &settings);
    machine.user_data(&server.get("cloud-init/user-data"));
    machine.power_on();
    machine
        .until(&["/opt/bin/corediscover", "fleet", "list-machines"], |text| text.contains(&machine.address));
    machine.until_running();
    operator.write_unit("job", "");
    operator.run("COREDISCOVER_MACHINES= fleetctl -tunnel host-1 start job");
    assert!(main_pid(machine, "job").is_some());
}
