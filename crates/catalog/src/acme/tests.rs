//! Tests of the ACME settings, table and views.

use super::*;
use crate::state::recording::assert_recorded;
use crate::state::{Catalog, ServerQuery, TableCommand};

fn name(text: &str) -> HostName {
    text.parse().unwrap()
}

fn catalog(commands: impl IntoIterator<Item = AcmeCommand>) -> Catalog {
    Catalog::after_commands(commands.into_iter().map(TableCommand::Acme))
}

fn proxy() -> AcmeCommand {
    let settings = SettingsChange {
        domains: vec![name("example.com")],
        directory: Some(Directory::default()),
        ..SettingsChange::default()
    };
    AcmeCommand::RegisterProxy {
        node: "M1".into(),
        registration: ProxyRegistration { settings, flags: ProxyFlags::default() }.into(),
    }
}

fn other_ca() -> AcmeCommand {
    AcmeCommand::Configure(
        SettingsChange { directory: "https://ca.test/dir".parse().ok(), ..SettingsChange::default() }.into(),
    )
}

fn issued(chain: &str) -> Vec<AcmeCommand> {
    let account = Account { key: "account-secret".into(), thumbprint: "thumb".into(), ..Account::default() };
    let certificate = Certificate {
        chain: chain.into(),
        key: "host-secret".into(),
        not_after: 900,
        ..Certificate::default()
    };
    vec![
        proxy(),
        AcmeCommand::SetAccount(Some(account.into())),
        AcmeCommand::SetRoutes { routed: [name("example.com")].into(), forget: Vec::new(), omitted: 0 },
        AcmeCommand::Update {
            name: name("example.com"),
            directory: Directory::default(),
            progress: Progress { renew_at: 600, ..Progress::default() }.into(),
            order: Some((1, OrderKind::New)),
            certificate: Some(certificate.into()),
        },
    ]
}

#[test]
fn domains_include_their_subdomains_but_single_names_do_not() {
    let settings = Settings {
        domains: [name(" Example.COM.")].into(),
        names: [name("shop.org")].into(),
        ..Settings::default()
    };
    let names = ["example.com", "a.b.example.com", "shop.org", "badexample.com", "a.shop.org"];
    assert_eq!(names.map(|text| settings.covers(&name(text))), [true, true, true, false, false]);
    for text in [
        "com",
        "*.a.com",
        "https://a.com",
        "10.0.0.1",
        "a..com",
        "-a.com",
        "a_b.com",
        "a.com\nb.com",
        "ü.com",
    ] {
        assert!(text.parse::<HostName>().is_err(), "{text}");
    }
}

#[test]
fn reserved_email_domains_are_refused_only_for_lets_encrypt() {
    let email =
        |text: &str| SettingsChange { email: Some(text.parse().unwrap()), ..SettingsChange::default() };
    let directory =
        |url: &str| SettingsChange { directory: Some(url.parse().unwrap()), ..SettingsChange::default() };
    let public = Settings::default();
    let private = public.with(&directory("https://ca.test/dir"));
    for (address, reason) in [
        ("ops@example.com", "example.com is reserved for examples"),
        ("ops@Example.ORG", "example.org is reserved for examples"),
        ("ops@office.local", ".local is not a public top-level domain"),
    ] {
        assert!(email(address).check_contact(&public).unwrap_err().contains(reason), "{address}");
        assert_eq!(email(address).check_contact(&private), Ok(()));
    }
    assert_eq!(email("ops@my-example.com").check_contact(&public), Ok(()));
    let staging = directory("https://acme-staging-v02.api.letsencrypt.org/directory");
    assert!(staging.check_contact(&private.with(&email("ops@example.com"))).is_err());
    // An address that is already stored does not block other changes.
    let domain = SettingsChange { domains: vec![name("shop.org")], ..SettingsChange::default() };
    assert_eq!(domain.check_contact(&public.with(&email("ops@example.com"))), Ok(()));
}

#[test]
fn restart_of_a_proxy_does_not_undo_a_later_change() {
    assert_eq!(
        catalog([proxy(), other_ca(), proxy()]).table::<Acme>().settings.directory.as_str(),
        "https://ca.test/dir"
    );
}

#[test]
fn certificate_of_the_previous_ca_is_served_but_due() {
    let catalog = catalog(issued("old").into_iter().chain([other_ca()]));
    assert_eq!(
        catalog.table::<Acme>().bundle("m1").hosts[&name("example.com")],
        Some("old\nhost-secret".into())
    );
    assert_eq!(catalog.table::<Acme>().report(5).certificates[&name("example.com")].next_order_at, 5);
}

#[test]
fn keys_reach_neither_reports_nor_client_replicas() {
    let catalog = catalog(issued("chain"));
    assert!(!serde_json::to_string(&catalog.table::<Acme>().report(0)).unwrap().contains("secret"));
    assert!(
        !serde_json::to_string(&catalog.table::<Acme>().bundle("m1")).unwrap().contains("account-secret")
    );
    assert_eq!(*catalog.of_every_agent().table::<Acme>(), Acme::default());
}

#[test]
fn overdue_certificate_raises_an_alarm_even_without_an_error() {
    let catalog = catalog(issued("chain"));
    assert_eq!([700, 850, 901].map(|now| catalog.table::<Acme>().report(now).alarms.len()), [0, 1, 1]);
}

#[test]
fn restore_fills_a_new_cluster_but_replaces_no_live_certificate() {
    let chain = |live: Catalog, saved: &Catalog| {
        live.after_restoring(saved).table::<Acme>().hosts[&name("example.com")]
            .certificate
            .clone()
            .unwrap()
            .chain
    };
    assert_eq!(chain(catalog([]), &catalog(issued("saved"))), "saved");
    assert_eq!(chain(catalog(issued("live")), &catalog(issued("saved"))), "live");
    assert_eq!(chain(catalog(issued("live")), &catalog([])), "live");
}

#[test]
fn commands_and_table_keep_the_format_of_protocol_13() {
    let more =
        [AcmeCommand::Renew(name("example.com")), other_ca(), AcmeCommand::SetError(Some("down".into()))];
    assert_recorded::<Acme>(
        include_bytes!("../../../../tests/fixtures/protocol-13/acme"),
        issued("chain").into_iter().chain(more).map(TableCommand::Acme).collect(),
        &[ServerQuery::AcmeReport(5), ServerQuery::AcmeBundle("m1".into())],
    );
}

#[test]
fn tokens_keep_the_format_of_protocol_14() {
    let token = AcmeCommand::SetToken { name: name("example.com"), token: "token-1".into() };
    assert_recorded::<Acme>(
        include_bytes!("../../../../tests/fixtures/protocol-14/acme"),
        issued("chain").into_iter().chain([token]).map(TableCommand::Acme).collect(),
        &[ServerQuery::AcmeBundle("m1".into())],
    );
}
