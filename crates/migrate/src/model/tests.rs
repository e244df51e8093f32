//! Runs the plans against two catalogs.

use std::collections::BTreeSet;
use std::time::Duration;

use corediscover_base::secret::Secret;
use corediscover_catalog::acl::ANONYMOUS;
use corediscover_catalog::api::catalog::decode_register;
use corediscover_catalog::state::tables::acl::{
    AclPolicyCommand, AclTokenCommand, AclTokens, Policy, ServiceIdentity, Token,
};
use corediscover_catalog::state::{
    Catalog, Command, Condition, Deregistration, KvDelete, KvQuery, KvRows, KvWrite, Status, TableCommand,
};
use corediscover_snapshot::import::{self, NodeRows};
use serde_json::json;

use super::{Baseline, Listing, Mirror, Options, Plan, Side};

fn apply(catalog: &mut Catalog, commands: impl IntoIterator<Item = Command>) {
    for command in commands {
        catalog.apply(catalog.index() + 1, &command).result.unwrap();
    }
}

/// Sets the only key. `-` deletes it.
fn set(catalog: &mut Catalog, value: &'static str) {
    let key = "key".to_owned();
    let command = match value {
        "-" => Command::KvDelete(KvDelete { key, recurse: false, modify_index: None }),
        _ => Command::KvWrite(KvWrite { key, value: value.into(), flags: 0, condition: Condition::None }),
    };
    apply(catalog, [command]);
}

#[test]
fn only_changes_that_consul_alone_has_made_are_copied() {
    for (agreed, in_consul, here, overwrite, result, problems) in [
        ("-", "a", "-", false, "a", 0),
        ("-", "-", "a", true, "a", 0),
        ("-", "a", "b", false, "b", 1),
        ("-", "a", "b", true, "a", 0),
        ("a", "b", "a", false, "b", 0),
        ("a", "-", "a", false, "-", 0),
        ("a", "a", "b", true, "b", 0),
        ("a", "a", "-", true, "-", 0),
        ("a", "-", "b", false, "b", 1),
        ("a", "b", "-", false, "-", 1),
    ] {
        let (mut consul, mut baseline) = (Catalog::default(), Baseline::default());
        let options = Options { overwrite, without_acls: false, follow: true };
        set(&mut consul, agreed);
        let mut ours = consul.clone();
        Plan::new(&consul, &BTreeSet::new(), &ours, &mut baseline, options, 0);
        set(&mut consul, in_consul);
        set(&mut ours, here);
        let plan = Plan::new(&consul, &BTreeSet::new(), &ours, &mut baseline, options, 0);
        apply(&mut ours, plan.steps.into_iter().flat_map(|step| step.commands));
        assert!(
            plan.problems.iter().all(|problem| !problem.reason.contains("--overwrite")),
            "{:?}",
            plan.problems
        );
        let KvRows::Entries(entries) = ours.kv_query(&KvQuery::Get { key: "key".to_owned() }).rows else {
            panic!()
        };
        let value = entries.first().map_or("-", |entry| str::from_utf8(&entry.value).unwrap());
        assert_eq!(
            (value, plan.problems.len()),
            (result, problems),
            "{agreed} {in_consul} {here} {overwrite}"
        );
    }
}

#[test]
fn deletion_follows_although_the_copy_was_interrupted_before_it_recorded_the_write() {
    let (mut consul, mut ours, mut baseline) = (Catalog::default(), Catalog::default(), Baseline::default());
    for (value, count) in [("a", 1), ("-", 0)] {
        set(&mut consul, value);
        let plan = Plan::new(&consul, &BTreeSet::new(), &ours, &mut baseline, Options::default(), 0);
        apply(&mut ours, plan.steps.into_iter().flat_map(|step| step.commands));
        assert_eq!(ours.kv_count(), count);
    }
}

const IDS: [&str; 2] = ["aaaaaaaa-1111-4111-8111-111111111111", "bbbbbbbb-1111-4111-8111-111111111111"];

fn catalog_with(command: TableCommand) -> Catalog {
    let mut catalog = Catalog::default();
    import::apply(&mut catalog, &Command::Table(command)).unwrap();
    catalog
}

fn with_token(accessor: &str, secret: &str) -> Catalog {
    let token = Token { accessor_id: accessor.to_owned(), secret_id: secret.into(), ..Token::default() };
    catalog_with(TableCommand::AclTokens(AclTokenCommand::Create(Box::new(token))))
}

/// Compares the clusters repeatedly, with `--overwrite`. A round has Consul, an id that is left out, and the new cluster.
fn last_plan(rounds: &[(&Catalog, Option<&str>, &Catalog)]) -> Plan {
    let (mut baseline, options) = (Baseline::default(), Options { overwrite: true, ..Options::default() });
    let mut plan = Plan::default();
    for (consul, left_out, ours) in rounds {
        let left_out = left_out.map(str::to_owned).into_iter().collect();
        plan = Plan::new(consul, &left_out, ours, &mut baseline, options, 0);
    }
    plan
}

#[test]
fn token_stays_revoked_although_it_differed_in_consul_and_was_left_out_meanwhile() {
    let (consul, empty) = (with_token(IDS[0], "shared"), Catalog::default());
    for (accessor, local) in [(IDS[0], false), (IDS[1], false), (IDS[1], true)] {
        let token =
            Token { accessor_id: accessor.into(), secret_id: "shared".into(), local, ..Token::default() };
        let ours = catalog_with(TableCommand::AclTokens(AclTokenCommand::Create(Box::new(token))));
        let plan =
            last_plan(&[(&consul, None, &ours), (&empty, Some(IDS[0]), &empty), (&consul, None, &empty)]);
        assert!(plan.steps.is_empty() && plan.problems[0].reason.contains("revoked"), "{plan:?}");
    }
}

#[test]
fn secret_that_either_cluster_has_replaced_is_invalid() {
    let [old, new] = ["old", "new"].map(|secret| with_token(IDS[0], secret));
    for (consul, mut ours) in [(&new, old.clone()), (&old, new.clone())] {
        let plan = last_plan(&[(&old, None, &old), (consul, None, &ours)]);
        apply(&mut ours, plan.steps.into_iter().flat_map(|step| step.commands));
        let secrets: Vec<_> = ours.table::<AclTokens>().all().map(|token| token.secret_id.clone()).collect();
        assert_eq!(secrets, [Secret::from("new")]);
    }
}

#[test]
fn copy_of_a_policy_stays_if_its_new_version_is_left_out() {
    let policy = Policy { id: IDS[0].to_owned(), name: "guard".to_owned(), ..Policy::default() };
    let copied = catalog_with(TableCommand::AclPolicies(AclPolicyCommand::Create(Box::new(policy))));
    for (id, deletions) in [(IDS[0], 0), (IDS[1], 1)] {
        let plan = last_plan(&[(&copied, None, &copied), (&Catalog::default(), Some(id), &copied)]);
        assert_eq!((plan.steps.len(), plan.problems.len()), (deletions, 1 - deletions));
    }
}

fn with_anonymous_access_to(service: Option<&str>) -> Catalog {
    let mut token =
        Token { accessor_id: ANONYMOUS.into(), secret_id: "anonymous".into(), ..Token::default() };
    token
        .grants
        .service_identities
        .extend(service.map(|name| ServiceIdentity { service_name: name.into(), datacenters: Vec::new() }));
    let command = AclTokenCommand::Configured { token: Box::new(token), manages: false };
    catalog_with(TableCommand::AclTokens(command))
}

#[test]
fn anonymous_token_that_the_new_cluster_has_changed_is_replaced_only_on_request() {
    let [copied, edited, cleared] = [Some("web"), Some("db"), None].map(with_anonymous_access_to);
    for (consul, ours) in [(&cleared, &edited), (&copied, &cleared)] {
        for (overwrite, writes) in [(false, 0), (true, 1)] {
            let (mut baseline, options) = (Baseline::default(), Options { overwrite, ..Options::default() });
            Plan::new(&copied, &BTreeSet::new(), &copied, &mut baseline, options, 0);
            let plan = Plan::new(consul, &BTreeSet::new(), ours, &mut baseline, options, 0);
            assert_eq!((plan.steps.len(), plan.problems.len()), (writes, 1 - writes), "{plan:?}");
        }
    }
}

#[test]
fn anonymous_token_keeps_its_permissions_if_its_new_version_is_left_out() {
    let copied = with_anonymous_access_to(Some("web"));
    for (left_out, resets) in [(Some(ANONYMOUS), 0), (None, 1)] {
        let plan = last_plan(&[(&copied, None, &copied), (&Catalog::default(), left_out, &copied)]);
        assert_eq!((plan.steps.len(), plan.problems.len()), (resets, 1 - resets));
    }
}

const SIDES: [Side; 2] = [Side::Consul, Side::New];

/// Both clusters. The machine `m1` runs the service `web`, and begins in Consul.
struct Clusters {
    catalogs: [Catalog; 2],
    mirrors: [Mirror; 2],
}

impl Clusters {
    fn new() -> Self {
        let mut clusters = Self { catalogs: Default::default(), mirrors: SIDES.map(Mirror::new) };
        clusters.report(0, "passing", "passing");
        assert_eq!(clusters.settle(0), ["m1", "m1-via-consul"]);
        clusters
    }

    fn report(&mut self, side: usize, agent: &str, web: &str) {
        let checks = json!([{ "CheckID": "serfHealth", "Status": agent }, { "CheckID": "c", "ServiceID": "web", "Status": web }]);
        let body =
            json!({ "Node": "m1", "Address": "10.0.0.1", "Service": { "Service": "web" }, "Checks": checks });
        apply(&mut self.catalogs[side], [Command::Register(Box::new(decode_register(&body).unwrap().0))]);
    }

    fn leave(&mut self, side: usize) {
        apply(
            &mut self.catalogs[side],
            [Command::Deregister(Deregistration { node: "m1".to_owned(), ..Deregistration::default() })],
        );
    }

    fn listings(&self) -> [Listing; 2] {
        self.catalogs.each_ref().map(|catalog| catalog.nodes().map(NodeRows::of).collect())
    }

    fn hold(&mut self, from: usize) {
        let listings = self.listings();
        for (catalog, listing) in self.catalogs.iter_mut().zip(&listings) {
            apply(catalog, listing.hold(listings[from].alive("m1").unwrap(), SIDES[from].other()));
        }
    }

    /// Mirrors until nothing changes, and returns the nodes with a healthy `web` on each side.
    fn settle(&mut self, second: u64) -> [String; 2] {
        for round in 0..3 {
            let listings = self.listings();
            for side in 0..2 {
                let commands = self.mirrors[side].plan(
                    &listings[side],
                    Some(&listings[1 - side]),
                    Duration::from_secs(second),
                );
                assert!(round < 2 || commands.is_empty(), "{commands:?}");
                apply(&mut self.catalogs[side], commands);
            }
        }
        self.catalogs.each_ref().map(|catalog| {
            let healthy = catalog.instances("web").filter(|instance| instance.status() != Status::Critical);
            healthy.map(|instance| instance.node().node.as_str()).collect::<Vec<_>>().join(" ")
        })
    }
}

#[test]
fn failures_of_a_service_or_of_its_agent_are_mirrored() {
    for (agent, web) in [("critical", "passing"), ("passing", "critical")] {
        let mut clusters = Clusters::new();
        clusters.report(0, agent, web);
        assert_eq!(clusters.settle(1), ["", ""]);
    }
}

#[test]
fn held_machine_is_served_on_both_sides_while_it_moves_and_returns() {
    let mut clusters = Clusters::new();
    for (from, start, end) in [(0, 0, ["m1-via-corediscover", "m1"]), (1, 1000, ["m1", "m1-via-consul"])] {
        clusters.hold(from);
        clusters.settle(start);
        clusters.leave(from);
        clusters.settle(start + 1);
        clusters.report(1 - from, "passing", "critical");
        assert_eq!(clusters.settle(start + 100), ["m1-moving"; 2]);
        clusters.report(1 - from, "passing", "passing");
        assert_eq!(clusters.settle(start + 101), end);
    }
}

#[test]
fn copies_of_a_machine_that_never_arrives_expire() {
    let mut clusters = Clusters::new();
    clusters.hold(0);
    clusters.leave(0);
    assert_eq!(clusters.settle(1), ["m1-moving", "m1-moving m1-via-consul"]);
    assert_eq!(clusters.settle(31), ["m1-moving"; 2]);
    assert_eq!(clusters.settle(601), ["", ""]);
}

#[test]
fn copies_stay_while_the_other_cluster_is_unreachable() {
    let mut clusters = Clusters::new();
    let [_, ours] = clusters.listings();
    for hours in [0, 24] {
        assert_eq!(clusters.mirrors[1].plan(&ours, None, Duration::from_hours(hours)), []);
    }
}
