//! Compatibility tests with the log entries, snapshot and messages of logins in `tests/fixtures/protocol-5`.

use corediscover_agent_core::codec::{decode, encode};
use corediscover_agent_core::handle::Order;
use corediscover_catalog::state::tables::acl::{AclAuthMethods, AclTokens};
use corediscover_catalog::state::{Catalog, Command};
use corediscover_raft::rpc::fixtures::recorded_by;
use corediscover_raft::rpc::messages::OrderAnswer;
use corediscover_snapshot::snapshot_file;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Decodes a fixture, and asserts that it encodes to the same bytes.
fn round_trip<T: Serialize + DeserializeOwned>(name: &str) -> T {
    let bytes = recorded_by(5, name);
    let value = decode(&bytes).unwrap();
    assert_eq!(encode(&value).unwrap(), bytes, "{name}");
    value
}

fn assert_has_login(catalog: &Catalog) {
    let table = catalog.table::<AclAuthMethods>();
    assert_eq!(table.named("ci").unwrap().max_token_ttl, 3_600_000_000_000);
    assert_eq!(table.rules().next().unwrap().bind_name, "${value.name}");
    assert!(catalog.table::<AclTokens>().all().any(|token| token.auth_method == "ci"));
}

#[test]
fn log_entries_and_messages_keep_the_format_of_protocol_5() {
    let mut catalog = Catalog::default();
    catalog.apply(1, &Command::Protocol { number: 5 });
    for name in ["set", "create-rule", "login"] {
        let command: Command = round_trip(&format!("log/table-acl-auth-methods.{name}"));
        assert_eq!(command.protocol(), 5);
        catalog.apply(catalog.index() + 1, &command).result.unwrap();
    }
    assert_has_login(&catalog);
    round_trip::<Order>("rpc/order.verify-login");
    round_trip::<Order>("rpc/order.check-signing-keys");
    round_trip::<OrderAnswer>("rpc/order.answer.verified").unwrap();
}

#[test]
fn snapshot_with_an_auth_method_stays_readable() {
    assert_has_login(&snapshot_file::read(&recorded_by(5, "auth-method.snap")).unwrap().catalog);
}
