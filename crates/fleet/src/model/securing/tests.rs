//! Tests the plans of `fleet secure`.

use std::time::Duration;

use corediscover_base::cluster_key::ClusterKey;
use corediscover_base::key_ring::KeyRing;
use corediscover_catalog::acl::SecurityMode::{Audit, Off, On};
use corediscover_catalog::acl::{SecurityMode, SecurityStatus, TAG_SECURE};
use corediscover_gossip::{TAG_CLUSTER, TAG_KEYS};
use corediscover_provision::model::in_force::drop_in;

use super::{Goal, Installation, Member, Peer, Refusal, Step, plan};
use crate::model::probe::output_of;

const TIME: Duration = Duration::from_secs(30);

/// `field` is the name of an additional field, optionally followed by a space and its value.
fn installation(field: &str, drop_in: &str, settings: &str) -> Installation {
    Installation::read(&output_of(&[
        ("systemd", "systemd 252\n"),
        field.split_once(' ').unwrap_or((field, "")),
        ("unit", &format!("[Service]\nExecStart=/x agent\n{drop_in}")),
        ("settings", settings),
    ]))
}

fn tag(member: &mut Member, name: &str, value: &str) {
    member.peers[0].tags.insert(name.to_owned(), value.to_owned());
}

/// Two machines as a completed run leaves them in this mode.
fn cluster(mode: SecurityMode) -> [Member; 2] {
    ["a", "b"].map(|name| {
        let mut member = Member {
            name: name.to_owned(),
            node: name.to_owned(),
            has_leader: true,
            conflict: None,
            security: SecurityStatus { mode, ..SecurityStatus::default() },
            peers: vec![Peer { name: name.to_owned(), status: "alive".to_owned(), ..Peer::default() }],
            installation: match mode {
                Off => installation("", "", ""),
                Audit => installation("passes-tokens", "", ""),
                On => installation("passes-tokens", &drop_in(), "secure: true\n"),
            },
        };
        if mode != Off {
            tag(&mut member, TAG_KEYS, &KeyRing::new(ClusterKey::new(&[1; 32]).unwrap()).state().to_string());
        }
        member
    })
}

#[test]
fn default_deny_comes_after_the_key_the_tokens_and_the_audit() {
    let steps = [
        Step::GiveKey { from: None, to: vec![0, 1] },
        Step::RequireKey,
        Step::StartTokensUnit(vec![0, 1]),
        Step::SetMode(Audit),
        Step::AwaitTokens,
        Step::ClearAudit,
        Step::Observe(TIME),
        Step::SetMode(On),
        Step::Persist { secure: true, machines: vec![0, 1] },
        Step::Verify,
    ];
    assert_eq!(plan(&cluster(Off), Goal::On(TIME)).unwrap(), steps);
    assert_eq!(plan(&cluster(Off), Goal::Audit).unwrap(), steps[..6]);
    let resumed = [&[Step::AwaitTokens, Step::ShowAudit], &steps[5..]].concat();
    assert_eq!(plan(&cluster(Audit), Goal::On(TIME)).unwrap(), resumed);
}

#[test]
fn interrupted_run_does_not_generate_a_second_key() {
    let mut members = cluster(Off);
    let ring = KeyRing::for_moving(ClusterKey::new(&[1; 32]).unwrap());
    tag(&mut members[1], TAG_KEYS, &ring.state().to_string());
    let steps = plan(&members, Goal::Audit).unwrap();
    assert_eq!(steps[..2], [Step::GiveKey { from: Some(1), to: vec![0] }, Step::RequireKey]);
}

#[test]
fn secured_cluster_is_repaired_without_a_weaker_mode() {
    let mut members = cluster(On);
    assert_eq!(plan(&members, Goal::Audit), Err(Refusal::AlreadyOn));
    assert_eq!(plan(&members, Goal::On(TIME)).unwrap(), [Step::AwaitTokens, Step::Verify]);
    members[1].installation = installation("", "", "");
    let persist = Step::Persist { secure: true, machines: vec![1] };
    let steps = [Step::StartTokensUnit(vec![1]), Step::AwaitTokens, persist, Step::Verify];
    assert_eq!(plan(&members, Goal::On(TIME)).unwrap(), steps);
}

#[test]
fn undo_restarts_only_agents_that_run_with_the_flag() {
    let mut members = cluster(On);
    tag(&mut members[1], TAG_SECURE, "1");
    let persist = Step::Persist { secure: false, machines: vec![0, 1] };
    assert_eq!(plan(&members, Goal::Off).unwrap(), [persist, Step::Restart(1), Step::SetMode(Off)]);
    assert_eq!(plan(&cluster(Audit), Goal::Off).unwrap(), [Step::SetMode(Off)]);
    assert_eq!(plan(&cluster(Off), Goal::Off), Ok(Vec::new()));
}

#[test]
fn undo_restarts_nothing_if_a_failed_member_would_keep_the_mode_on() {
    let mut members = cluster(On);
    members[0].peers.push(Peer { name: "c".to_owned(), status: "failed".to_owned(), ..Peer::default() });
    assert!(plan(&members, Goal::Off).is_ok());
    members[0].peers[1].tags.insert(TAG_SECURE.to_owned(), "1".to_owned());
    assert_eq!(plan(&members, Goal::Off), Err(Refusal::FailedSecure("c".into())));
}

#[test]
fn every_member_must_be_listed_alive_and_new_enough() {
    let refusal = |change: &dyn Fn(&mut Member)| {
        let mut members = cluster(Off);
        change(&mut members[1]);
        plan(&members, Goal::On(TIME)).err()
    };
    let third = |status: &str| Peer { name: "c".to_owned(), status: status.to_owned(), ..Peer::default() };
    assert_eq!(refusal(&|member| member.peers.push(third("alive"))), Some(Refusal::Unlisted("c".into())));
    assert_eq!(refusal(&|member| member.peers.push(third("failed"))), Some(Refusal::Failed("c".into())));
    assert_eq!(refusal(&|member| member.peers.push(third("left"))), None);
    assert_eq!(refusal(&|member| member.has_leader = false), Some(Refusal::NoLeader("b".into())));
    assert_eq!(
        refusal(&|member| tag(member, TAG_CLUSTER, "x")),
        Some(Refusal::Clusters("a".into(), "b".into()))
    );
    let template = refusal(&|member| member.installation = installation("template-needs-token", "", ""));
    assert_eq!(template, Some(Refusal::TemplateUser("b".into())));
}

#[test]
fn saving_the_setting_keeps_the_rest_of_the_file() {
    let saved = |drop_in: &str, settings: &str| installation("", drop_in, settings).settings_with(true);
    assert_eq!(saved("", "").unwrap(), "secure: true\n");
    assert_eq!(saved("", "\u{feff}secure: true\n").unwrap(), "secure: true\n");
    let edited = saved(&drop_in(), "# Ours.\r\nSecure: no\r\ndns_port: 53").unwrap();
    assert_eq!(edited, "# Ours.\ndns_port: 53\nsecure: true\n");
    assert!(saved("", "dns_port: 53\n").unwrap_err().contains("do not use"));
    assert!(saved(&drop_in(), "dns_port: x\n").unwrap_err().contains("line 1"));
    assert!(saved(&drop_in(), "{dns_port: 53}\n").unwrap_err().contains("on each line"));
}
