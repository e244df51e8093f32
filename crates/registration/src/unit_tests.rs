//! Tests of the services that systemd units declare.

use corediscover_base::container::unit::read;

use crate::{Rules, naming};

/// The services of a unit, and its errors.
fn services(name: &str, texts: &[&str]) -> (Vec<String>, usize) {
    let (facts, errors) = read(name, texts);
    let rules =
        Rules { hostname: "vm".to_owned(), machine_address: Some("10.0.0.1".to_owned()), ..Rules::default() };
    let describe = |wanted: &crate::DesiredService| {
        let service = &wanted.service;
        let tags = service.tags.join(",");
        format!("{} {} {}:{} {tags}", service.id, service.name, service.address, service.port)
    };
    (naming::read(&facts, &rules).services.iter().map(describe).collect(), errors.len())
}

#[test]
fn line_defines_service_name_port_and_keys() {
    let unit = "[Unit]\nX-Corediscover-Service=metrics:9100\n\
                [Service]\nExecStart=/bin/redis\nX-Corediscover-Service=cache:6379 \"TAGS=small, eu\" CHECK_TCP=1\n\
                [Install]\nX-Corediscover-Service=no:1\n";
    let wanted = [
        "vm:redis.service:6379 cache 10.0.0.1:6379 small,eu",
        "vm:redis.service:9100 metrics 10.0.0.1:9100 ",
    ];
    assert_eq!(services("redis.service", &[unit]), (wanted.map(str::to_owned).to_vec(), 0));
}

#[test]
fn instances_have_their_own_ports_and_drop_ins_can_reset_the_list() {
    let unit = "[Service]\nX-Corediscover-Service=web:%i\n";
    let of_instance = vec!["vm:web.8001.service:8001 web 10.0.0.1:8001 ".to_owned()];
    assert_eq!(services("web@8001.service", &[unit]), (of_instance, 0));
    let drop_in = "[Service]\nX-Corediscover-Service=\nX-Corediscover-Service=dns:53/udp\n";
    let changed = vec!["vm:web.1.service:53:udp dns 10.0.0.1:53 udp".to_owned()];
    assert_eq!(services("web@1.service", &[unit, drop_in]), (changed, 0));
}

#[test]
fn a_second_name_for_a_port_is_reported() {
    let with = |line: &str| {
        let unit = format!("[Service]\nX-Corediscover-Service=web:80\nX-Corediscover-Service={line}\n");
        services("a.service", &[&unit])
    };
    let one = |name: &str| vec![format!("vm:a.service:80 {name} 10.0.0.1:80 ")];
    assert_eq!(with("api:80"), (one("api"), 1));
    assert_eq!(with("web:80"), (one("web"), 0));
    assert_eq!(with("api:81").1, 0);
}

#[test]
fn lines_without_a_name_or_a_port_are_reported() {
    for wrong in ["web", ":80", "web:http", "web:0", "web:80 TAGS", "web:80 =x"] {
        let unit = format!("[Service]\nX-Corediscover-Service={wrong}\nX-Corediscover-Service=right:81\n");
        let (services, errors) = services("a.service", &[&unit]);
        assert_eq!((services.len(), errors), (1, 1), "{wrong}");
    }
}
