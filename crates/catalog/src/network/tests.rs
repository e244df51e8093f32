//! Tests of the container network's addresses, and of its table as a part of the catalog.

use super::*;
use crate::state::tables::restoring::RestorePart;
use crate::state::{Catalog, CatalogError, Command, Depth, Reply, TableCommand};

/// Settings for four machines and the given range. A /22 has room for four networks.
fn small(range: &str) -> Settings {
    Settings { range: range.parse().unwrap(), max_machines: 4, ..Settings::default() }
}

/// The join of a machine whose incarnation, name and key are all `name`, unless `adjust` changes them.
fn join_with(name: &str, adjust: impl FnOnce(&mut Join)) -> NetworkCommand {
    let request =
        JoinRequest { public_key: name.into(), settings: small("10.1.0.0/22"), previous_slot: None };
    let endpoint = ([192, 0, 2, 1], PORT_DEFAULT).into();
    let mut join = Join { incarnation: name.into(), node: name.into(), endpoint, request };
    adjust(&mut join);
    NetworkCommand::Join(Box::new(join))
}

fn join(name: &str) -> NetworkCommand {
    join_with(name, |_| ())
}

fn release(name: &str) -> NetworkCommand {
    NetworkCommand::Release { incarnations: vec![name.into()] }
}

fn create(name: &str) -> NetworkCommand {
    NetworkCommand::Create { name: name.into() }
}

fn delete(name: &str) -> NetworkCommand {
    NetworkCommand::Delete { name: name.into() }
}

struct Cluster(Catalog);

impl Cluster {
    fn with(commands: impl IntoIterator<Item = NetworkCommand>) -> Self {
        let mut cluster = Self(Catalog::default());
        cluster.0.apply(1, &Command::Protocol { number: 11 });
        cluster.change(commands);
        cluster
    }

    fn apply(&mut self, command: TableCommand) -> Result<Reply, CatalogError> {
        self.0.apply(self.0.index() + 1, &Command::Table(command)).result
    }

    fn change(&mut self, commands: impl IntoIterator<Item = NetworkCommand>) {
        for command in commands {
            assert_eq!(self.apply(TableCommand::ContainerNetwork(command)), Ok(Reply::Bool(true)));
        }
    }

    #[track_caller]
    fn refuses(&mut self, command: NetworkCommand, phrase: &str) {
        let before = self.table().clone();
        let message = self.apply(TableCommand::ContainerNetwork(command)).unwrap_err().to_string();
        assert!(message.contains(phrase), "{message}");
        assert_eq!(*self.table(), before);
    }

    fn restore(&mut self, saved: &Self) -> Result<Reply, CatalogError> {
        let bytes = saved.0.to_bytes(Depth::Full).unwrap().into();
        self.apply(TableCommand::Restoring(RestorePart { id: 1, number: 0, last: true, bytes }))
    }

    fn table(&self) -> &ContainerNetwork {
        self.0.table()
    }

    fn slots(&self) -> Vec<String> {
        self.table().peers().map(|peer| format!("{}={}", peer.incarnation, peer.slot)).collect()
    }

    fn numbers(&self) -> Vec<String> {
        self.table().topology().networks.iter().map(|(name, number)| format!("{name}={number}")).collect()
    }
}

#[test]
fn default_blocks_divide_the_range_without_gaps_or_overlaps() {
    let settings = Settings::default();
    assert_eq!((settings.check(), settings.max_networks(), settings.max_containers()), (Ok(()), 32, 61));
    let blocks = (0..32).flat_map(|network| (0..128).map(move |slot| settings.block(network, slot).unwrap()));
    assert!(blocks.eq(settings.range.subnets(26).unwrap()));
    assert_eq!(gateway(settings.block(1, 1).unwrap()).to_string(), "10.188.32.65");
    for (network, slot) in [(32, 0), (0, 128), (u32::MAX, 0), (0, u32::MAX)] {
        assert_eq!(settings.block(network, slot), None);
    }
    assert_eq!(small("10.0.0.0/8").max_networks(), 256);
}

#[test]
fn invalid_settings_are_refused_with_the_fix() {
    let (none, base) = (RequestedSettings::default(), Settings::default());
    assert_eq!(none.or(base), base);
    for (settings, phrase) in [
        (small("10.1.2.3/16"), "write 10.1.0.0/16"),
        (small("10.0.0.0/7"), "not private"),
        (small("10.1.0.0/25"), "too small"),
        (RequestedSettings { block_prefix: Some(255), ..none }.or(base), "from 22 to 29"),
        (RequestedSettings { max_machines: Some(0), ..none }.or(base), "power of two"),
        (RequestedSettings { max_machines: Some(100), ..none }.or(base), "power of two"),
        (RequestedSettings { port: Some(0), ..none }.or(base), "must not be 0"),
    ] {
        assert!(settings.check().unwrap_err().contains(phrase), "{settings:?}");
    }
}

#[test]
fn names_are_dns_labels_that_are_not_reserved() {
    for name in ["a", "0_b-c", DEFAULT_NETWORK, &"a".repeat(63)] {
        assert_eq!(check_name(name), Ok(()));
    }
    for name in
        ["", "-a", "_a", "aB", "a.b", "a/b", "aé", "host", "ingress", "network", "node", &"a".repeat(64)]
    {
        assert!(check_name(name).is_err(), "{name}");
    }
}

#[test]
fn keys_are_canonical_and_not_zero() {
    let check = |end: &str| check_public_key(&format!("{}{end}", "A".repeat(42)));
    assert_eq!(check("E="), Ok(()));
    for end in ["A=", "F=", "E", "E=\n", "EE", "=="] {
        assert!(check(end).is_err(), "{end}");
    }
}

#[test]
fn released_slots_are_reused_last() {
    let mut cluster = Cluster::with([join("a"), join("b"), release("a"), join("c"), join("d"), join("e")]);
    assert_eq!(cluster.slots(), ["e=0", "b=1", "c=2", "d=3"]);
    cluster.refuses(join("f"), "limit of 4 machines");
}

#[test]
fn previous_slot_is_granted_only_if_it_is_free() {
    let joins = [("a", 2), ("b", 2), ("c", 4)]
        .map(|(name, slot)| join_with(name, |join| join.request.previous_slot = Some(slot)));
    assert_eq!(Cluster::with(joins).slots(), ["b=0", "c=1", "a=2"]);
}

#[test]
fn repeated_commands_change_nothing() {
    let cluster = Cluster::with([join("a"), create("x")]);
    for command in [join("a"), create("x"), create(DEFAULT_NETWORK), release("b")] {
        assert_eq!(cluster.table().after(&command), Ok(None));
    }
}

#[test]
fn renamed_or_wiped_machine_keeps_its_slot_but_a_clone_is_refused() {
    let mut cluster =
        Cluster::with([join("a"), join("b"), join_with("new", |join| join.incarnation = "a".into())]);
    let renamed = cluster.table().peers().next().unwrap();
    assert_eq!([&renamed.node, &renamed.public_key], ["new", "new"]);
    cluster.change([join_with("b", |join| join.incarnation = "wiped".into())]);
    assert_eq!(cluster.slots(), ["a=0", "wiped=1"]);
    for name in ["clone", "a"] {
        cluster.refuses(
            join_with(name, |join| join.request.public_key = "b".into()),
            "b has the same WireGuard key",
        );
    }
}

#[test]
fn deleted_network_gets_its_number_again_unless_it_was_taken() {
    let mut cluster = Cluster::with([join("a"), create("x"), delete("x"), create("y"), create("x")]);
    assert_eq!(cluster.numbers(), ["corediscover=0", "x=1", "y=2"]);
    cluster.change([delete("x"), create("z"), create("w")]);
    cluster.refuses(create("x"), "room for 4 networks");
    cluster.change([delete("z"), create("x")]);
    assert_eq!(cluster.numbers(), ["corediscover=0", "w=1", "x=3", "y=2"]);
    cluster.refuses(delete("z"), "does not exist");
    cluster.refuses(delete(DEFAULT_NETWORK), "cannot be deleted");
}

#[test]
fn settings_can_change_only_without_peers_and_networks_must_fit() {
    let mut cluster = Cluster::with([join("a"), create("x"), create("y")]);
    let smaller = join_with("b", |join| join.request.settings = small("10.2.0.0/23"));
    for range in ["10.1.0.0/22", "10.2.0.0/23"] {
        cluster.refuses(smaller.clone(), range);
    }
    cluster.change([release("a")]);
    cluster.refuses(create("z"), "fleet up --network");
    cluster.refuses(smaller.clone(), "but 3 are needed");
    cluster.change([delete("x"), smaller]);
    assert_eq!(cluster.table().subnet("y").unwrap().to_string(), "10.2.1.0/24");
}

#[test]
fn restore_adds_missing_networks_and_keeps_all_live_addresses() {
    let saved = Cluster::with([join("old"), create("x"), create("y")]);
    let mut live = Cluster::with([join("a"), create("z")]);
    assert_eq!(live.restore(&saved), Ok(Reply::Bool(true)));
    assert_eq!(live.slots(), ["a=0"]);
    assert_eq!(live.numbers(), ["corediscover=0", "x=3", "y=2", "z=1"]);
    assert_eq!(live.0.table_index::<ContainerNetwork>(), live.0.index());

    let too_many = live.restore(&Cluster::with([join("old"), create("w")]));
    assert_eq!(too_many, Err(NetworkError::SnapshotDoesNotFit { max: 4 }.into()));

    let mut empty = Cluster::with([]);
    empty.restore(&saved).unwrap();
    let networks = saved.table().topology().networks;
    assert_eq!(empty.table().topology(), Topology { networks, ..Topology::default() });
}

#[test]
fn commands_and_table_keep_the_format_of_protocol_11() {
    let commands = [join("a"), join("b"), release("a"), create("x"), create("y"), delete("x")];
    let cluster = Cluster::with(commands.clone());
    let log = commands.map(|command| Command::Table(TableCommand::ContainerNetwork(command)));
    let recorded = include_bytes!("../../../../tests/fixtures/protocol-11/log");
    assert_eq!(rmp_serde::from_slice::<Vec<Command>>(recorded).unwrap(), log);
    assert_eq!(rmp_serde::to_vec_named(&log).unwrap(), recorded[..]);
    assert!(
        log.iter().all(|command| command.protocol() == 11),
        "older clients must not receive the commands"
    );
    let catalog =
        Catalog::from_bytes(include_bytes!("../../../../tests/fixtures/protocol-11/catalog")).unwrap();
    assert_eq!(catalog.of_every_agent().table::<ContainerNetwork>(), cluster.table());
}
