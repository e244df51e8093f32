//! Tests of the services that containers get in secure mode.

use corediscover_base::container::facts::{Binding, Facts, NetworkMode};
use corediscover_base::container::unit;

use super::{RegistryState, Trust, wanted};
use crate::application::{self, Endpoint, Registration};
use crate::service::{META_CONTAINER, META_OWNER};
use crate::violation::Violation;
use crate::{Ownership, RegisteredService, Remark, Rules};

/// A container that publishes port 80 as 8080. Containers start in the order of their names.
fn container(name: &str, variable: &str) -> Facts {
    Facts {
        id: name.to_owned(),
        name: name.to_owned(),
        started_at: name.to_owned(),
        image: "web".to_owned(),
        environment: vec![format!("SERVICE_{variable}")],
        exposed: ["80".parse().unwrap()].into(),
        published: [("80".parse().unwrap(), vec![Binding { address: String::new(), port: 8080 }])].into(),
        ..Facts::default()
    }
}

/// The systemd unit `NAME.service`, whose service has the given ID.
fn unit_with_id(name: &str, id: &str) -> Facts {
    let content = format!("[Unit]\nX-Corediscover-Service=db:1 ID={id}");
    let (facts, _) = unit::read(&format!("{name}.service"), &[&content]);
    Facts { started_at: name.to_owned(), ..facts }
}

#[derive(Default)]
struct Machine {
    rules: Rules,
    trust: Trust,
    state: RegistryState,
    ownership: Ownership,
}

impl Machine {
    fn new() -> Self {
        let mut machine = Self::default();
        machine.rules.hostname = "vm".to_owned();
        machine.rules.machine_address = Some("10.0.0.1".to_owned());
        machine.ownership.owner = "me".to_owned();
        machine
    }

    fn register(&mut self, id: &str, meta: &[(&str, &str)]) {
        let meta = meta.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect();
        let service = RegisteredService { meta, ..RegisteredService::default() };
        self.state.registered.services.insert(id.to_owned(), service);
    }

    /// The containers that get a service. Each of the others must have a remark.
    fn admitted(&self, containers: &[Facts]) -> String {
        let (services, remarks) = wanted(containers, &self.rules, self.trust, &self.state, &self.ownership);
        assert_eq!(services.len() + remarks.len(), containers.len(), "{remarks:?}");
        services.into_values().map(|service| service.container).collect()
    }

    fn remarks(&self, containers: &[Facts]) -> Vec<Remark> {
        let (_, remarks) = wanted(containers, &self.rules, self.trust, &self.state, &self.ownership);
        remarks.into_iter().map(|(_, remark)| remark).collect()
    }
}

#[test]
fn checks_reach_only_the_container_unless_they_are_trusted() {
    let mut machine = Machine::new();
    for own in [
        "CHECK_HTTP=/x?next=http://other.test/",
        "CHECK_HTTP=@other.test/",
        "CHECK_HTTP=http://user:secret@10.0.0.1:8080/x",
        "CHECK_HTTPS=https://127.0.0.1:8080",
        "CHECK_TCP=other.test:22",
        "CHECK_GRPC=true",
        "CHECK_TTL=5s",
    ] {
        assert_eq!(machine.admitted(&[container("a", own)]), "a", "{own}");
    }
    for foreign in [
        "CHECK_HTTP=http://127.0.0.1:9000/x",
        "CHECK_HTTPS=HTTP://10.0.0.1/",
        "CHECK_HTTP=http://:8080/",
        "CHECK_HTTP=http://10.0.0.1:8080@other.test/",
        r"CHECK_HTTP=http://other.test\@10.0.0.1:8080/",
        "CHECK_HTTP=http://other.test#@10.0.0.1:8080/",
        "CHECK_HTTP=http://10.0.0.1.other.test:8080/",
        "CHECK_SCRIPT=true",
        "CHECK_CMD=true",
    ] {
        for (trusts, admitted) in [(false, ""), (true, "a")] {
            machine.trust.checks = trusts;
            assert_eq!(machine.admitted(&[container("a", foreign)]), admitted, "{foreign}");
        }
    }
}

#[test]
fn udp_ports_and_labelled_addresses_do_not_direct_checks_elsewhere() {
    let mut machine = Machine::new();
    machine.rules.address_label = Some("ip".to_owned());
    for (variable, admitted) in
        [("TAGS=x", "a"), ("CHECK_HTTP=/", ""), ("CHECK_TCP=1", ""), ("CHECK_GRPC=1", "")]
    {
        let mut facts = container("a", variable);
        let labels = [("ip".to_owned(), "10.0.0.2".to_owned())].into();
        assert_eq!(machine.admitted(&[Facts { labels, ..facts.clone() }]), admitted, "{variable}");
        facts.exposed.clear();
        facts.published = [("80/udp".parse().unwrap(), facts.published.pop_first().unwrap().1)].into();
        assert_eq!(machine.admitted(&[facts]), admitted, "{variable}");
    }
}

#[test]
fn an_exposed_port_is_a_port_of_the_host_only_in_the_hosts_network() {
    let mut machine = Machine::new();
    let unpublished = |network, variable| {
        let addresses = [("lan".to_owned(), "fd00::2".to_owned())].into();
        [Facts { network, addresses, published: [].into(), ..container("a", variable) }]
    };
    assert_eq!(machine.admitted(&unpublished(NetworkMode::Host, "CHECK_HTTP=http://localhost/")), "a");
    assert_eq!(machine.admitted(&unpublished(NetworkMode::Host, "CHECK_HTTP=http://localhost:9000/")), "");
    assert_eq!(machine.admitted(&unpublished(NetworkMode::Container(None), "TAGS=x")), "");
    let in_macvlan = unpublished(NetworkMode::Named("lan".to_owned()), "CHECK_HTTP=/");
    assert_eq!(machine.admitted(&in_macvlan), "a");
    machine.rules.forced_address = Some("10.0.0.1".to_owned());
    assert_eq!(machine.admitted(&in_macvlan), "");
}

#[test]
fn containers_cannot_take_reserved_names_or_the_ids_of_others() {
    let mut machine = Machine::new();
    machine.register("db", &[]);
    machine.register("theirs", &[(META_OWNER, "you")]);
    machine.register("unread", &[(META_OWNER, "me"), (META_CONTAINER, "z")]);
    machine.ownership.kept_containers.insert("z".to_owned());
    machine.state.check_services.insert("service:db:1".to_owned(), "db".to_owned());
    for variable in
        ["ID=db", "ID=DB", "ID=db:1", "ID=theirs", "ID=unread", "ID=consul", "ID=x:db:1", "NAME=Consul"]
    {
        for (trusts, admitted) in [(false, ""), (true, "a")] {
            machine.trust.services = trusts;
            assert_eq!(machine.admitted(&[container("a", variable)]), admitted, "{variable}");
        }
    }
}

#[test]
fn an_id_stays_with_its_container_until_that_container_is_gone() {
    let mut machine = Machine::new();
    let both = [container("a", "ID=x"), container("b", "ID=x")];
    assert_eq!(machine.admitted(&both), "a");
    machine.register("x", &[(META_OWNER, "me"), (META_CONTAINER, "b")]);
    assert_eq!(machine.admitted(&both), "b");
    assert_eq!(machine.admitted(&both[..1]), "a");
}

#[test]
fn a_container_gets_its_default_id_from_another_container_or_from_gliderlabs_registrator() {
    let mut machine = Machine::new();
    for meta in [&[(META_OWNER, "me"), (META_CONTAINER, "a")][..], &[]] {
        machine.register("vm:b:80", meta);
        assert_eq!(machine.admitted(&[container("a", "ID=vm:b:80"), container("b", "TAGS=x")]), "b");
    }
}

#[test]
fn units_are_not_restricted() {
    let (unit, _) = unit::read("db.service", &["[Unit]\nX-Corediscover-Service=db:1 ID=x CHECK_SCRIPT=true"]);
    assert_eq!(Machine::new().admitted(&[container("a", "ID=x"), unit]), "db.service");
}

#[test]
fn services_of_applications_are_not_restricted() {
    let registration = Registration {
        application: "shop".to_owned(),
        service: "web".to_owned(),
        endpoints: vec![Endpoint { port: 81, tags: Vec::new(), is_checked: true }],
        ..Registration::default()
    };
    let labels = [(application::LABEL.to_owned(), serde_json::to_string(&registration).unwrap())].into();
    let replica = Facts { labels, ..container("app.shop.web.1", "TAGS=x") };
    assert_eq!(Machine::new().admitted(&[replica]), "app.shop.web.1");
}

#[test]
fn a_unit_takes_its_id_from_an_older_container_that_holds_it() {
    let mut machine = Machine::new();
    machine.register("x", &[(META_OWNER, "me"), (META_CONTAINER, "a")]);
    assert_eq!(machine.admitted(&[container("a", "ID=x"), unit_with_id("b", "x")]), "b.service");
}

#[test]
fn between_a_unit_and_a_default_id_the_holder_and_then_the_older_one_takes_precedence() {
    let mut machine = Machine::new();
    let owner = container("b", "TAGS=x");
    let with_older_unit = [owner.clone(), unit_with_id("a", "vm:b:80")];
    assert_eq!(machine.admitted(&with_older_unit), "a.service");
    assert_eq!(machine.admitted(&[unit_with_id("c", "vm:b:80"), owner]), "b");
    machine.register("vm:b:80", &[(META_OWNER, "me"), (META_CONTAINER, "b")]);
    assert_eq!(machine.admitted(&with_older_unit), "b");
}

#[test]
fn the_start_time_and_then_the_container_id_decide_between_equal_claims() {
    let mut machine = Machine::new();
    let started = |name, time: &str| Facts { started_at: time.to_owned(), ..container(name, "ID=x") };
    let containers = [started("c", "1"), started("b", "1"), started("a", "2")];
    assert_eq!(machine.admitted(&containers), "b");
    machine.trust.services = true;
    assert_eq!(machine.admitted(&containers), "a");
    assert_eq!(machine.admitted(&containers[..2]), "c");
}

#[test]
fn the_first_port_of_a_container_gets_an_id_that_its_ports_share() {
    let mut machine = Machine::new();
    let mut facts = container("a", "ID=x");
    let port = "81".parse().unwrap();
    facts.published.insert(port, vec![Binding { address: String::new(), port: 8081 }]);
    let containers = [facts];
    for trusts in [false, true] {
        machine.trust.services = trusts;
        assert_eq!(machine.remarks(&containers), [Remark::SameId { port, id: "x".to_owned() }]);
    }
}

#[test]
fn only_trusted_ids_may_differ_from_another_id_in_case_alone() {
    let mut machine = Machine::new();
    let labelled = [container("a", "ID=X"), container("b", "ID=x")];
    assert_eq!(machine.admitted(&labelled), "a");
    assert_eq!(machine.admitted(&[container("a", "ID=X"), unit_with_id("b", "x")]), "b.service");
    assert_eq!(machine.admitted(&[container("A", "TAGS=x"), container("a", "TAGS=x")]), "Aa");
    machine.trust.services = true;
    assert_eq!(machine.admitted(&labelled), "ab");
}

#[test]
fn with_trusted_services_the_newest_container_takes_an_id_even_from_a_unit_that_holds_it() {
    let mut machine = Machine::new();
    machine.trust.services = true;
    machine.register("x", &[(META_OWNER, "me"), (META_CONTAINER, "a.service")]);
    assert_eq!(machine.admitted(&[unit_with_id("a", "x"), container("b", "ID=x")]), "b");
}

#[test]
fn a_refused_service_does_not_reserve_its_id() {
    let mut refused = container("a", "ID=x");
    refused.environment.push("SERVICE_CHECK_SCRIPT=true".to_owned());
    assert_eq!(Machine::new().admitted(&[refused, container("b", "ID=x")]), "b");
}

#[test]
fn a_violation_of_the_service_is_reported_before_a_violation_of_its_check() {
    let mut machine = Machine::new();
    machine.register("consul", &[]);
    let mut facts = container("a", "ID=consul");
    facts.environment.push("SERVICE_CHECK_SCRIPT=true".to_owned());
    let containers = [facts];
    let port = "80".parse().unwrap();
    for (trusts, violation) in [(false, Violation::ReservedName), (true, Violation::Script)] {
        machine.trust.services = trusts;
        assert_eq!(machine.remarks(&containers), [Remark::Confined { port, violation }]);
    }
}
