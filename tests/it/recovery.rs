//! Recovery with `operator recover` after the loss of a quorum.

use std::collections::BTreeSet;

use crate::migrate::{MANAGEMENT, read, run, server};
use crate::replacement::{cluster, leader_of, reads, voters, wait_for_write};
use crate::support::etcd::Etcd;
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed};

#[test]
fn after_quorum_loss_one_server_forms_a_successor_that_others_join() {
    let mut machines = cluster(3, 1, &[]);
    wait_for_write(&machines[3], "before");
    let old = eventually(TIMEOUT, "the server has a cluster tag", || cluster_of(&machines[0], &machines[0]));
    let mut lost: Vec<Machine> = machines.drain(1..3).collect();
    for machine in &mut lost {
        machine.kill();
    }
    let (survivor, client) = (&machines[0], &machines[1]);
    let (code, _, advice) = survivor.command(&["operator", "recover"]);
    assert_eq!(code, 2);
    assert!(advice.contains(&format!("operator recover --cluster {old}")), "{advice}");
    let (code, _, error) = client.command(&["operator", "recover", "-cluster", &old]);
    assert_eq!(code, 1);
    assert!(error.contains("recover the cluster on a server"), "{error}");
    eventually(TIMEOUT, "the cluster is recovered", || {
        let (code, ..) = survivor.command(&["operator", "recover", "-cluster", &old]);
        (code == 0).then_some(())
    });
    wait_for_write(survivor, "by-the-survivor");
    assert!(reads(survivor, "before"));
    wait_for_write(client, "by-the-client");
    assert!(reads(client, "before"));
    let new = eventually(TIMEOUT, "the client is in the successor cluster", || {
        cluster_of(survivor, client).filter(|cluster| *cluster != old)
    });
    assert!(survivor.data().join("raft.retired-0").is_dir(), "the old Raft log must be archived");
    let (code, text, _) = survivor.command(&["operator", "recover", "-cluster", &old]);
    assert_eq!(code, 0, "recovery must be idempotent");
    assert!(text.contains(&new), "{text}");
    // The lost servers are a majority of the old cluster, but must not revive it.
    for machine in &mut lost {
        machine.start();
    }
    for machine in &lost {
        eventually(TIMEOUT, "a lost server has joined the successor", || {
            let archived = machine.data().join("raft.retired-0").is_dir();
            (archived && cluster_of(survivor, machine).as_ref() == Some(&new)).then_some(())
        });
        wait_for_write(machine, &format!("by-the-lost-{}", machine.name));
        assert!(reads(machine, "by-the-survivor"));
    }
    eventually(TIMEOUT, "there are three servers again", || (voters(survivor)?.len() == 3).then_some(()));
    wait_for_write(survivor, "in-the-end");
    assert!(reads(&lost[0], "in-the-end"));
    // After a restart, the machines are still in the successor cluster.
    for machine in &mut lost {
        machine.stop();
        machine.start();
        wait_for_write(machine, &format!("restarted-{}", machine.name));
    }
}

#[test]
fn recovery_on_two_servers_forms_only_one_successor() {
    let mut machines = cluster(5, 0, &[]);
    wait_for_write(&machines[0], "before");
    let old = eventually(TIMEOUT, "the server has a cluster tag", || cluster_of(&machines[0], &machines[0]));
    let mut lost = machines.split_off(2);
    for machine in &mut lost {
        machine.kill();
    }
    let order = ["operator", "recover", "-cluster", &old];
    eventually(TIMEOUT, "one of the servers recovers the cluster", || {
        let outcomes = machines.iter().map(|machine| machine.command(&order)).collect::<Vec<_>>();
        outcomes.iter().any(|(code, ..)| *code == 0).then_some(())
    });
    let new = eventually(TIMEOUT, "both servers are in the same successor cluster", || {
        let [one, other] = [0, 1].map(|number| cluster_of(&machines[number], &machines[number]));
        one.filter(|cluster| *cluster != old && other.as_ref() == Some(cluster))
    });
    for machine in &machines {
        let (code, text, error) = machine.command(&order);
        assert!(code == 0 && text.contains(&new), "recovery must be idempotent: {text}{error}");
    }
    for mut machine in lost {
        machine.start();
        machines.push(machine);
    }
    for machine in &machines {
        eventually(TIMEOUT, "every machine is in the successor cluster", || {
            (cluster_of(machine, machine).as_ref() == Some(&new)).then_some(())
        });
        wait_for_write(machine, &format!("by-{}", machine.name));
        assert!(reads(machine, "before"));
    }
    eventually(TIMEOUT, "all machines report the same leader", || {
        let leaders: BTreeSet<String> = machines.iter().map(leader_of).collect();
        (leaders.len() == 1).then_some(())
    });
}

#[test]
fn after_a_recovery_new_machines_find_the_successor_through_etcd() {
    let etcd = Etcd::start();
    let mut machines: Vec<Machine> =
        (1..=3).map(|number| Machine::bootstrap(&format!("m{number}"), &etcd.url(), 3).started()).collect();
    formed(&machines.iter().collect::<Vec<_>>(), 3);
    wait_for_write(&machines[0], "before");
    let old = eventually(TIMEOUT, "the server has a cluster tag", || cluster_of(&machines[0], &machines[0]));
    let mut lost = machines.split_off(1);
    for machine in &mut lost {
        machine.kill();
    }
    let mut survivor = machines.remove(0);
    eventually(TIMEOUT, "the cluster is recovered", || {
        let (code, ..) = survivor.command(&["operator", "recover", "-cluster", &old]);
        (code == 0).then_some(())
    });
    wait_for_write(&survivor, "after");
    let certificate = eventually(TIMEOUT, "etcd has the successor's bootstrap certificate", || {
        let text = etcd.pairs("/consul.io/bootstrap/cluster").pop()?.1;
        let certificate: serde_json::Value = serde_json::from_str(&text).unwrap();
        (certificate["cluster_id"] != old.as_str()).then_some(certificate)
    });
    let successor = eventually(TIMEOUT, "the survivor's cluster tag names the successor", || {
        cluster_of(&survivor, &survivor).filter(|cluster| *cluster != old)
    });
    assert_eq!(
        (certificate["cluster_id"].as_str(), certificate["epoch"].as_u64()),
        (Some(successor.as_str()), Some(2))
    );
    assert_eq!(certificate["closed"][0], old.as_str());
    let late = Machine::bootstrap("m4", &etcd.url(), 3).started();
    wait_for_write(&late, "by-a-machine-that-came-late");
    assert!(reads(&late, "before"));
    for machine in &mut lost {
        machine.start();
    }
    for machine in &lost {
        eventually(TIMEOUT, "a lost server has joined the successor", || {
            (cluster_of(&survivor, machine).as_deref() == Some(successor.as_str())).then_some(())
        });
        wait_for_write(machine, &format!("by-the-lost-{}", machine.name));
        assert!(reads(machine, "after"));
    }
    survivor.stop();
    survivor.start();
    wait_for_write(&survivor, "after-a-restart");
    let again = eventually(TIMEOUT, "the survivor has a cluster tag", || cluster_of(&survivor, &survivor));
    assert_eq!(again, successor);
}

/// The cluster id in the gossip tags of the member `of`, as reported by `machine`.
fn cluster_of(machine: &Machine, of: &Machine) -> Option<String> {
    let members = machine.get("/v1/agent/members")?;
    let member = members.as_array()?.iter().find(|member| member["Name"] == of.name.as_str())?.clone();
    member["Tags"]["cluster"].as_str().map(str::to_owned)
}

#[test]
fn client_with_acls_recovers_the_cluster_with_the_steps_in_the_hint() {
    let mut lost = server("lost", &[]);
    // The client has no `acl` block, so the hint must name every setting that it needs.
    let mut client = Machine::agent("client", &["-retry-join", &lost.address.to_string()]).started();
    eventually(TIMEOUT, "the client is in the catalog", || read(&client, "catalog/nodes")?.get(1).cloned());
    let own = read(&lost, "agent/self").unwrap();
    let recover =
        format!("corediscover operator recover -force -cluster {}", own["Member"]["Tags"]["cluster"]);
    run(&client, "corediscover kv put a kept && corediscover snapshot save backup.snap", 0);
    lost.kill();
    let refusal = run(&client, &format!("{recover} -token not-cached"), 1);
    for key in [
        "acl.enabled",
        "acl.default_policy",
        "acl.enable_key_list_policy",
        "acl.down_policy",
        "acl.tokens.initial_management",
    ] {
        assert!(refusal.contains(key), "{refusal}");
    }

    client.stop();
    let settings = format!(
        r#"acl {{ enabled = true, default_policy = "deny", down_policy = "allow", tokens {{ initial_management = "{MANAGEMENT}" }} }}"#
    );
    client.append_flags(&["-hcl", &settings]);
    client.start();
    for line in [recover.as_str(), "corediscover snapshot restore backup.snap"] {
        eventually(TIMEOUT, line, || {
            (client.types(&format!("export CONSUL_HTTP_TOKEN={MANAGEMENT}; {line}")).0 == 0).then_some(())
        });
    }
    assert_eq!(run(&client, "corediscover kv get a", 0), "kept\n");
    assert_eq!(client.read("/v1/kv/a").0, 403);
}
