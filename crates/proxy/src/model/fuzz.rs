//! Fuzz target for `corediscover::fuzz`: treats arbitrary bytes as responses from an agent and a running
//! HAProxy.

use std::hint::black_box;
use std::net::Ipv4Addr;

use super::{
    COMMANDS_MAX, Change, Groups, Limits, Process, Services, Settings, Site, config, groups, instances, map,
    refusal, request,
};

const MAP: &str = "/run/1.map";

/// The first line is a service's instances, the second the KV entries with limits, and the rest HAProxy's
/// response to commands. Asserts that none of them can inject a line into HAProxy's input.
pub fn answers(bytes: &[u8]) {
    let mut lines = bytes.splitn(3, |byte| *byte == b'\n');
    let [rows, keys, response] = [(); 3].map(|()| lines.next().unwrap_or_default());
    let services = Services::from([("web".to_owned(), instances(rows).unwrap_or_default().into())]);
    let limits = Limits::read(keys).map_or_else(|_| Limits::default(), |(limits, _)| limits);
    let settings = Settings {
        domains: Vec::new(),
        only_tag: None,
        bind: vec![Ipv4Addr::UNSPECIFIED.into()],
        http_port: 80,
        https_port: 443,
        certificate: None,
        only_https: false,
        accept_proxy: false,
        resends: true,
        stats: ([127, 0, 0, 1], 1936).into(),
    };
    let process = Process {
        socket: "/run/1.sock".to_owned(),
        map: MAP.to_owned(),
        is_root: false,
        files_max: 1024,
        owner: None,
    };
    let wanted = groups(&services, &settings).groups;
    let mut site = Site::new(&wanted);
    let written = config(&site, &settings, &limits, &process);
    let is_backend = |line: &&str| line.starts_with("backend ") || line.starts_with("listen ");
    let backends = written.lines().filter(is_backend).count();
    let open = wanted.keys().filter(|name| *name != groups::CLOSED).count();
    assert_eq!(backends, open + 2, "one for each open group, and two for unknown and closed URLs: {written}");
    assert!(map(&site).lines().all(|line| line.split(' ').count() == 2), "a URL and its backend");
    assert_eq!(site.change(&wanted), Change::default(), "a new configuration needs no further changes");
    let mut commands = site.change(&Groups::new()).commands;
    commands.extend(site.change(&wanted).commands);
    let response = String::from_utf8_lossy(response);
    for some in commands.chunks(COMMANDS_MAX) {
        assert!(!request(some, MAP).contains('\n'), "a request is one line");
        black_box(refusal(some, &response));
    }
}
