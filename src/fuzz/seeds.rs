//! The seed corpus for fuzzing: output of the real encoders, and literal inputs. Stored in `fuzz/seeds/`.

use std::time::Duration;

use corediscover_agent_core::codec;
use corediscover_base::dns::wire::encode_query;
use corediscover_base::dns::{Name, RecordType};
use corediscover_base::names::ClusterId;
use corediscover_election::certificate::{bind, form, freeze};
use corediscover_election::{BirthRequest, Certificate, Claim, ClaimDetails, ClusterTag, Incarnation};
use corediscover_gossip::{Config, Input, Output, Swim, Tags};
use corediscover_provision::model::Spec;
use corediscover_provision::model::cloud_config::cloud_config;
use corediscover_provision::model::units::{Manager, unit_files};
use corediscover_raft::{consensus, rpc};

/// The seeds of a target with their file names.
pub(super) fn of(target: &str) -> Vec<(String, Vec<u8>)> {
    let seeds = match target {
        "acl_body" => texts(&[
            r#"{"Description": "d", "Policies": [{"Name": "p"}], "ServiceIdentities": [{"ServiceName": "web"}], "NodeIdentities": [{"NodeName": "n", "Datacenter": "dc1"}], "ExpirationTTL": "1h"}"#,
            r#"{"Name": "web", "Rules": "key_prefix \"\" { policy = \"read\" }", "Datacenters": ["dc1"]}"#,
            r#"{"Name": "r", "TemplatedPolicies": [{"TemplateName": "builtin/service", "TemplateVariables": {"Name": "web"}}]}"#,
            r#"[{"Resource": "key", "Segment": "a/", "Access": "list"}, {"Resource": "acl", "Access": "read"}]"#,
        ]),
        "acl_rules" => texts(&[
            "acl = \"read\"\nkey_prefix \"app/\" { policy = \"write\" }\nkey \"app/secret\" { policy = \"deny\" } # not for everybody\nservice_prefix \"\" { policy = \"read\" intentions = \"read\" }\n",
            r#"{"key": {"": {"policy": "list"}}, "node_prefix": [{"": {"policy": "read"}}], "operator": "write"}"#,
            "keyring = \"deny\"\nsession \"n1\" { Policy = \"write\" }\nquery_prefix \"\" { policy = \"read\" }\n",
        ]),
        "addresses" => texts(&[
            r#"{{ GetPrivateInterfaces | include "network" "10.0.0.0/8" | exclude "name" "lo" | attr "address" }}"#,
            r#"a {{- (GetAllInterfaces | sort "-size,name" | unique "name" | offset -2 | limit 1) | join "string" "," -}} b"#,
            r#"export COREOS_PRIVATE_IPV4="10.0.0.1""#,
            "interface:eth0",
        ]),
        "claims" => claims(),
        "config_file" => texts(&[
            r#"{"server": true, "bootstrap_expect": 3, "retry_join": ["10.0.0.1"], "ports": {"dns": 53, "http": -1}}"#,
            r#"{"dns_config": {"node_ttl": "5s", "service_ttl": {"*": "1s"}, "soa": {"min_ttl": 1}}, "recursors": ["1.1.1.1"]}"#,
            r#"{"node_meta": {"a": "b"}, "service": {"name": "web", "port": 80, "check": {"ttl": "10s"}}}"#,
            r#"{"services": [{"name": "a"}], "checks": [{"name": "c", "tcp": "127.0.0.1:1", "interval": "1s"}]}"#,
        ]),
        "config_hcl" => texts(&[
            "server = true\nbootstrap_expect = 3 # first\nretry_join = [\"10.0.0.1\",]\nports { dns = 53, http = -1 }\n",
            "services { name = \"web\" check { ttl = \"10s\" } }\nservices { name = \"db\" port = 0x50 }\n",
            "node_meta { \"a\" = <<-END\n  one\n  END\n}\n/* \"${x}\" */ datacenter = \"\\u0061${b[\"c\"]}\" // dc\n",
        ]),
        "containers" => containers(),
        "dns_answer" => recursors_answers(),
        "dns_message" => questions(),
        "docker_settings" => texts(&[
            r#"{"bip": "172.18.0.1/16", "dns": ["1.1.1.1", "172.17.0.1"], "log-opts": {"max-size": "10m", "tags": [1, {}]}}"#,
            r#"{ "debug" : true, "a\"}": -1.5e3 }"#,
        ]),
        "etcd_v2" => etcd_responses(),
        "fleet" => fleet(),
        "gossip" => gossip(),
        "gossip_birth" => bootstrap_messages(),
        "gossip_encrypted" => corediscover_gossip::fuzz::encrypted_seeds(),
        "gossip_format_2" => corediscover_gossip::fuzz::format_2_seeds(),
        "http_body" => texts(&[
            r#"{"Node": "n", "Address": "10.0.0.1", "Service": {"Service": "web", "Tags": ["a"], "Port": 80,
                "Meta": {"k": "v"}, "Weights": {"Passing": 1, "Warning": 2}}, "Check": {"Name": "c", "Status": "passing"}}"#,
            r#"{"Name": "web", "ID": "web-1", "Port": 8080, "Check": {"HTTP": "http://127.0.0.1/", "Interval": "10s",
                "Timeout": "1s", "DeregisterCriticalServiceAfter": "1m"}, "TaggedAddresses": {"lan": {"Address": "a", "Port": 1}}}"#,
            r#"{"ID": "c", "Name": "c", "TTL": "15s", "ServiceID": "web", "Status": "warning", "Notes": "\u00e9\n"}"#,
            r#"{"Node": "n", "ServiceID": "web", "CheckID": "c", "Datacenter": "dc1"}"#,
            r#"{"Status": "critical", "Output": "it is down", "x": [1, -2.5e3, true, null, {"y": []}]}"#,
            r#"[{"KV": {"Verb": "set", "Key": "k", "Value": "dg=="}}, {"Node": {"Verb": "set", "Node": {"Node": "n"}}}]"#,
            r#"{"Kind": "service-defaults", "Name": "web", "protocol": "HTTP", "Meta": {"k": 1}, "UpstreamConfig": {}}"#,
        ]),
        "http_query" => texts(&[
            "index=7&wait=10s&stale&dc=dc1&near=_agent",
            "consistent&node-meta=a:b&node-meta=c:d&tag=x&passing=1&pretty",
            "max_stale=5m&cas=3&flags=42&recurse=true&separator=%2F&raw&keys",
            "filter=Service.Tags%20contains%20%22x%22%20and%20not%20(Node.Node%20%3D%3D%20a%20or%20Service.Meta.k%20matches%20%60%5Ev%60)",
            "filter=Checks.Status+!%3D+critical+and+Service.Port+in+80+or+Service.Meta+is+not+empty",
            "wait=1h2m3.5s&index=18446744073709551615&max_stale=-1ns",
        ]),
        "http_range" => texts(&["bytes=0-4", "bytes=-3", "bytes=5-"]),
        "log_segment" => consensus::fuzz::log_seeds(),
        "login" => logins(),
        "prepared_query" => prepared_queries(),
        "proxy" => proxies(),
        "rpc_frames" => rpc::fuzz::seeds(),
        "rpc_greetings" => rpc::fuzz::greeting_seeds(),
        "wan_messages" => corediscover_agent::federation::fuzz::seeds(),
        "rpc_messages" => consensus::fuzz::message_seeds(),
        "snapshot" => consensus::fuzz::snapshot_seeds(),
        "consul_snapshot" => corediscover_snapshot::snapshot_file::fuzz_consul_seeds(),
        "snapshot_file" => corediscover_snapshot::snapshot_file::fuzz_seeds(),
        "template" => corediscover_template::model::fuzz::seeds(),
        "template_config" => texts(&[
            "consul { address = \"10.0.0.1:8500\" retry { attempts = 3 backoff = \"1s\" } }\nwait = \"5s:10s\"\ntemplate { contents = \"{{ key \\\"x\\\" }}\" destination = \"c\" perms = 0600 exec { command = [\"a\", \"-x\"] timeout = \"5s\" } }\n",
            r#"{"kill_signal": "SIGTERM", "template": [{"source": "a", "destination": "b", "wait": {"min": "1s"}, "check_command": "a %s"}]}"#,
        ]),
        "user_data" => user_data(),
        "watch" => texts(&[
            r#"[{"Key": "a", "Value": "eA==", "Flags": 0, "LockIndex": 0, "CreateIndex": 1, "ModifyIndex": 2}]"#,
            r#"[{"Node": {"Node": "n", "Address": "10.0.0.1"}, "Service": {"ID": "web", "Service": "web", "Tags": null, "Port": 80}, "Checks": [{"CheckID": "c", "Status": "passing"}]}]"#,
            r#"{"Prefix": "_rexec", "Session": "7d6f3ff1-4e1c-4c6c-8a52-6bd0a2ea1a3d", "Command": "uptime", "Script": "aGk=", "Wait": 1}"#,
        ]),
        other => panic!("no seeds for {other}"),
    };
    seeds.into_iter().enumerate().map(|(number, seed)| (format!("{:02}", number + 1), seed)).collect()
}

/// The output of probes, SSH's files, lists of machines, and placement rules.
fn fleet() -> Vec<Vec<u8>> {
    texts(&[
        "\n\x1emachine-id\n0123\n\x1euser\n0\n\x1ehostname\na\n\x1earchitecture\nx86_64\
         \n\x1econnection\n10.0.0.9 5 10.0.0.1 22\n\x1esystemd\n\
         \n\x1eunit a.service launched 27\n[Service]\nExecStart=/bin/a\n\
         \n\x1estate\nLoadState=loaded\nActiveState=active\n\x1eend\n",
        "\n\x1eaddresses\n     |-- 10.0.0.1\n        /32 host LOCAL\
         \n\x1eroutes\nIface\neth0\t0000000A\t00000000\t0001\t0\t0\t0\t00FFFFFF\
         \n\x1ebootstrap\n{\"born\":true}\n\x1emembers\n[{\"name\":\"a\"}]\n",
        "host,!h?st*,|1|AAAA|BBBB ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAA x\n@revoked * ssh-rsa AAAA\n",
        "-----BEGIN OPENSSH PRIVATE KEY-----\nb3BlbnNzaC1rZXktdjEAAAAACmFlczI1Ni1jdHI=\n",
        "core@[fd00::1]:22 role=web,disk=ssd # x\nHost a\n  HostName 10.0.0.1\n  Port 22\n  IdentityFile \"/k\"\n",
        "[X-Fleet]\nMachineMetadata=\"a=b\" \"c=d\"\nConflicts=%p@*.service [a-c]?\\*\nMachineOf=x\n",
        "w*[^a-c]?b@*.service\nweb@1.service",
        "1700000090\n",
    ])
}

/// A JWT, its claims, a key set, and the bodies of requests.
fn logins() -> Vec<Vec<u8>> {
    texts(&[
        "eyJhbGciOiJFZERTQSJ9.eyJhdWQiOiJhIiwiZXhwIjoxMDAwfQ.AAAA",
        r#"{"aud": ["a"], "iat": 990, "exp": 1e4, "sub": "web", "a": [1.5], "groups": ["x", true]}"#,
        r#"{"keys": [{"kty": "RSA", "n": "AQAB", "e": "AQAB"}, {"kty": "EC", "crv": "P-256", "x": "AQ", "y": "AQ"}]}"#,
        r#"{"Name": "m", "Type": "jwt", "MaxTokenTTL": "1h", "Config": {"ClockSkewLeeway": -1, "JWTValidationPubKeys": ["-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEA11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=\n-----END PUBLIC KEY-----"]}}"#,
        r#"{"Selector": "x in list.groups", "BindType": "templated-policy", "BindName": "builtin/node", "BindVars": {"Name": "${value.name}"}}"#,
        r#"{"AuthMethod": "m", "BearerToken": "a.b.c", "Meta": {"k": "v"}}"#,
    ])
}

/// Prepared query definitions, each followed by names to look up.
fn prepared_queries() -> Vec<Vec<u8>> {
    [
        (r#"{"Name": "shop", "Service": {"Service": "web", "Tags": ["blue", "!old"], "Near": "_agent", "OnlyPassing": true}, "DNS": {"TTL": "10s"}}"#, "SHOP\nshops"),
        (r#"{"Name": "geo-", "Template": {"Type": "name_prefix_match", "Regexp": "^geo-(.*?)-([^-]+)$", "RemoveEmptyTags": true},"Service": {"Service": "${match(1)}", "Tags": ["${match(2)}"], "NodeMeta": {"rack": "${name.suffix}"}}}"#, "geo-db-a\ngeo-"),
        (r#"{"Template": {"Type": "name_prefix_match"}, "Service": {"Service": "$${x}${name.full == \"a\" ? match(1 + 2 * -3) : \"b${name.prefix}\"}"}}"#, "a\nb"),
        (r#"{"id": "x", "session": "y", "service": {"failover": {"nearest_n": 3, "targets": [{"peer": "p"}]}, "ignore_check_ids": ["c"]}}"#, ""),
    ]
    .map(|(definition, names)| format!("{definition}\n{names}").into_bytes())
    .to_vec()
}

/// The instances of a service, KV entries with limits, and HAProxy's responses to commands.
fn proxies() -> Vec<Vec<u8>> {
    [
        [
            r#"[{"Node": {"Node": "m1", "Address": "10.0.0.1"}, "Service": {"ID": "m1:web:80", "Port": 32768, "Tags": ["example_com", "urlprefix-a.b/x/y strip=/x"]}, "Checks": [{"Status": "passing"}]}]"#,
            r#"[{"Key": "service/haproxy/maxconn", "Value": "MTAw"}, {"Key": "service/haproxy/timeouts/client", "Value": "NTBz"}]"#,
            "6 web 1 s1 10.0.0.1 2 4 1 1 1 1 0 2 0 0 0 0 - 32768 - 0 0 - - 0",
        ],
        [
            r#"[{"Node": {"Node": "m2", "Address": "fd00::1"}, "Service": {"ID": "db", "Port": 5432, "Tags": ["grpc", "urlprefix-:5432 proto=tcp pxyproto=true"]}, "Checks": null}]"#,
            "null",
            "Unknown map identifier. Please use #<id> or <file>.",
        ],
    ]
    .map(|lines| lines.join("\n").into_bytes())
    .to_vec()
}

/// A container as Docker reports it, a container with Swarm's additions, an event, and a unit.
fn containers() -> Vec<Vec<u8>> {
    texts(&[
        include_str!("../../tests/fixtures/docker/inspect-engine-20.10.json"),
        r#"{"Id": "c1", "Name": "/web", "HostConfig": {"NetworkMode": "host"}, "State": {"Status": "running"}, "Config": {"Image": "a/web:1", "StopSignal": "SIGRTMIN+3", "ExposedPorts": {"80/tcp": {}}, "Env": ["SERVICE_TAGS=a\\,b,c", "SERVICE_80_CHECK_HTTP=/", "SERVICE_80-90_CHECK_INTERVAL=5"]}, "Spec": {"Labels": {"SERVICE_NAME": "shop"}}, "Endpoint": {"Ports": [{"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080}]}}"#,
        r#"{"Type": "container", "Action": "kill", "Actor": {"ID": "c1", "Attributes": {"signal": "15"}}, "timeNano": 1}"#,
        "[Service]\nX-Corediscover-Service=web:8080 TAGS=a,b CHECK_TCP=yes\n",
    ])
}

fn texts(texts: &[&str]) -> Vec<Vec<u8>> {
    texts.iter().map(|text| text.as_bytes().to_vec()).collect()
}

/// Concatenates parts, each prefixed with its length.
fn parts<T: AsRef<[u8]>>(parts: impl IntoIterator<Item = T>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for part in parts {
        let part = part.as_ref();
        bytes.extend_from_slice(&u16::try_from(part.len()).unwrap().to_be_bytes());
        bytes.extend_from_slice(part);
    }
    bytes
}

fn details(number: u128, cluster: Option<ClusterTag>) -> ClaimDetails {
    ClaimDetails {
        incarnation: Incarnation::from_random(number),
        name: format!("m{number}"),
        boot_id: "boot".to_owned(),
        version: "1".to_owned(),
        protocol: 1,
        cluster,
    }
}

fn certificate() -> Certificate {
    let claims: Vec<Claim> = (1..=3)
        .map(|number| Claim {
            machine_id: format!("m{number}").parse().unwrap(),
            address: format!("10.0.0.{number}"),
            details: details(number, None),
            created: 1,
            revision: 1,
        })
        .collect();
    freeze(&claims, 3, ClusterId::from_random(7)).unwrap()
}

fn json(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).unwrap()
}

fn claims() -> Vec<Vec<u8>> {
    let frozen = certificate();
    let bound = bind(&frozen, &Incarnation::from_random(2)).unwrap();
    let tag = |formed| Some(ClusterTag { id: frozen.cluster_id.clone(), formed });
    let claimed = |tags: [Option<ClusterTag>; 3]| {
        let mut pairs = Vec::new();
        for (number, tag) in (1..).zip(tags) {
            pairs.extend([format!("machines/m{number}"), format!("10.0.0.{number}")]);
            pairs.extend([format!("incarnations/m{number}"), json(&details(number, tag))]);
        }
        pairs
    };
    let blank = || claimed([None, None, None]);
    let with = |mut pairs: Vec<String>, key: &str, value: String| {
        pairs.extend([key.to_owned(), value]);
        parts(pairs)
    };
    let record = |formed| {
        let record = serde_json::json!({
            "cluster_id": frozen.cluster_id, "role": "server", "formed": formed, "certificate": frozen
        });
        format!(r#"{{"record": {record}, "peers": ["10.0.0.2"]}}"#)
    };
    vec![
        parts(blank()),
        with(blank(), "cluster", json(&frozen)),
        with(blank(), "cluster", json(&bound)),
        with(claimed([tag(true), tag(true), None]), "cluster", json(&form(&bound))),
        with(claimed([tag(false), None, None]), "birth.json", record(false)),
        with(claimed([tag(true), None, None]), "birth.json", record(true)),
    ]
}

fn bootstrap_messages() -> Vec<Vec<u8>> {
    let (certificate, to) = (certificate(), Incarnation::from_random(1));
    let accept = BirthRequest::Accept {
        certificate: certificate.clone(),
        proposer: Incarnation::from_random(2),
        to: to.clone(),
    };
    let settle = BirthRequest::Settle { certificate: certificate.clone(), to: to.clone() };
    let withdraw = BirthRequest::Withdraw { certificate, to };
    let encoded = [&accept, &settle, &withdraw].map(|request| codec::encode(request).unwrap());
    vec![parts(&encoded[..1]), parts(&encoded), parts([&b""[..], &encoded[1], b"", &encoded[2]])]
}

fn questions() -> Vec<Vec<u8>> {
    let plain = |name: &str, kind| {
        let name: Name = name.parse().unwrap();
        encode_query(&name, kind)
    };
    let mut seeds = vec![
        plain("web.service.consul", RecordType::A),
        plain("_web._tcp.service.consul", RecordType::SRV),
        plain("a.web.service.dc1.consul", RecordType::ANY),
        plain("node1.node.alt.example", RecordType::TXT),
        plain("1.0.0.10.in-addr.arpa", RecordType::PTR),
        plain("consul", RecordType::SOA),
        plain("7f000001.addr.consul", RecordType::AAAA),
    ];
    let mut subnet = seeds[0].clone();
    let at = subnet.len() - 2;
    subnet.splice(at.., [0, 11, 0, 8, 0, 7, 0, 1, 24, 0, 10, 1, 2]);
    let mut compressed = vec![0, 1, 1, 0, 0, 2, 0, 0, 0, 0, 0, 0, 3, b'w', b'e', b'b', 0, 0, 1, 0, 1];
    compressed.extend([0xc0, 12, 0, 1, 0, 1]);
    let mut notify = seeds[5].clone();
    notify[2] = 0x20;
    seeds.extend([subnet, compressed, notify]);
    seeds
}

/// A CNAME response with an address, and an NXDOMAIN response.
fn recursors_answers() -> Vec<Vec<u8>> {
    let found = b"\x00\x00\x81\x80\x00\x01\x00\x02\x00\x00\x00\x00\x07example\x03com\x00\x00\x01\x00\x01\
        \xc0\x0c\x00\x05\x00\x01\x00\x00\x00\x3c\x00\x06\x03www\xc0\x0c\
        \xc0\x29\x00\x01\x00\x01\x00\x00\x00\x3c\x00\x04\x0a\x00\x00\x01";
    let missing = b"\x00\x00\x81\x83\x00\x01\x00\x00\x00\x00\x00\x00\x04none\x00\x00\x01\x00\x01";
    vec![found.to_vec(), missing.to_vec()]
}

fn etcd_responses() -> Vec<Vec<u8>> {
    let value = |key: &str, value: &str, index: u64| {
        serde_json::json!({"key": key, "value": value, "modifiedIndex": index, "createdIndex": index,
            "expiration": "2026-01-01T00:00:00Z", "ttl": 59})
    };
    let tree = serde_json::json!({"action": "get", "node": {"key": "/p", "dir": true, "nodes": [
        {"key": "/p/machines", "dir": true, "nodes": [value("/p/machines/m2", "10.0.0.2", 4)]},
        {"key": "/p/incarnations", "dir": true, "nodes": [
            value("/p/incarnations/m2", &json(&details(2, None)), 5)
        ]},
        value("/p/cluster", &json(&certificate()), 6),
    ]}});
    let event = serde_json::json!({"action": "compareAndSwap", "node": value("/p/machines/m2", "10.0.0.2", 9),
        "prevNode": value("/p/machines/m2", "10.0.0.2", 4)});
    let fault =
        |code: u32| format!(r#"{{"errorCode":{code},"message":"Key not found","cause":"/p/x","index":7}}"#);
    [
        (200, tree.to_string()),
        (200, event.to_string()),
        (404, fault(100)),
        (412, fault(101)),
        (400, fault(401)),
        (404, "404 page not found".to_owned()),
        (200, r#"{"etcdserver":"2.3.8","etcdcluster":"2.3.0"}"#.to_owned()),
        (200, "etcd 2.0.12".to_owned()),
    ]
    .into_iter()
    .map(|(status, body): (u16, String)| [&status.to_be_bytes()[..], body.as_bytes()].concat())
    .collect()
}

/// Real messages of another member: first each one alone, then as a sequence.
fn gossip() -> Vec<Vec<u8>> {
    let (here, there) = (([127, 0, 0, 1], 8301).into(), ([127, 0, 0, 2], 8301).into());
    let mut other = Swim::new(Config::default(), "other".to_owned(), there, Tags::default(), 2);
    let mut seen = Vec::new();
    let mut note = |outputs: Vec<Output>| {
        for output in outputs {
            match output {
                Output::Exchange { exchange, bytes, .. } => {
                    seen.push((exchange, [&[0][..], &bytes].concat()));
                }
                Output::Reply { bytes: Some(bytes), .. } => seen.push((0, [&[1][..], &bytes].concat())),
                Output::Datagram { bytes, .. } => seen.push((0, [&[0x17][..], &bytes].concat())),
                Output::Reply { bytes: None, .. } | Output::Event(_) => {}
            }
        }
    };
    note(other.step(Duration::ZERO, Input::Join { request: 1, to: here }));
    let mut me = Swim::new(Config::default(), "me".to_owned(), here, Tags::default(), 1);
    let mut joining = me.step(Duration::ZERO, Input::Join { request: 1, to: there });
    if let Some(Output::Exchange { bytes, .. }) = joining.pop() {
        note(other.step(Duration::ZERO, Input::StreamRequest { stream: 1, bytes }));
    }
    for tenths in 1..40 {
        note(other.step(Duration::from_millis(tenths * 100), Input::Tick));
    }
    note(other.step(Duration::from_secs(5), Input::Leave));
    let messages: Vec<Vec<u8>> = seen.into_iter().map(|(_, bytes)| bytes).collect();
    let mut seeds: Vec<Vec<u8>> = messages.iter().take(12).map(|message| parts([message])).collect();
    let joined: Vec<Vec<u8>> = [vec![3], vec![2]].into_iter().chain(messages).collect();
    seeds.push(parts(joined));
    seeds
}

fn user_data() -> Vec<Vec<u8>> {
    let spec = Spec::default();
    let mut seeds = vec![cloud_config(&spec).unwrap().into_bytes()];
    for manager in [Manager::Systemd, Manager::Fleet] {
        seeds.extend(unit_files(&spec, manager).unwrap().into_iter().map(|file| file.text.into_bytes()));
    }
    seeds
}
