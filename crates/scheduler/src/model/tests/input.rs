//! Invalid units, keys and changes.

use corediscover_catalog::schedule::change::{Change, Submission, check_room};
use corediscover_catalog::schedule::services::{LocalService, ServiceMatcher};
use corediscover_catalog::schedule::signer::parse_file;
use corediscover_catalog::schedule::validation::parse_unit;
use corediscover_catalog::schedule::{ScheduleCommand, UNIT_BYTES_MAX, UNITS_MAX};

use super::{Cluster, unit};

const SERVICE: &str = "[Service]\nExecStart=/bin/true\n";
const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

#[test]
fn invalid_units_are_refused_with_their_line() {
    for (more, error) in [
        ("ExecStart=/bin/false", "line 3: only Type=oneshot"),
        ("ExecStart=", "line 2: [Service] has no ExecStart="),
        ("Type=oneshot\nRestart=always", "line 4: Type=oneshot"),
        ("ExecStop=./stop.sh", "line 3: `./stop.sh`"),
        ("ExecStop=/bin/sh -c 'kill", "line 3: the command has an opening '"),
        ("ExecStop=/bin/date +%F", "line 3: systemd has no specifier %F"),
        ("ExecStop=/bin/a \\ \n  b", "line 4: remove the whitespace"),
        ("WorkingDirectory=srv", "line 3: WorkingDirectory="),
        ("User=www:www", "line 3: User= needs"),
        ("ExecStart=\nExecStart=/bin/a ';' ; /bin/b", "line 4: only Type=oneshot"),
        ("[Mount]\nWhere=/mnt/my-data/", "line 4: systemd requires the name mnt-my\\x2ddata.mount"),
        ("ExecStart=\nExecStart=docker run db\n[X-Fleet]\nExclusive=1", "line 4: the container of"),
        ("Exclusive=true", "line 3: Exclusive= has no effect in [Service]"),
        ("[X-Fleet]\nExclusve=true", "line 4: there is no rule"),
        ("[X-Fleet]\nGlobal=ture", "line 4: Global= must"),
        ("[X-Fleet]\nMachineID=host-1", "line 4: MachineID= needs"),
        ("[X-fleet]", "line 3: the section [X-fleet]"),
        ("[X-Fleet]\nMachineOf=a.service\nGlobal=true", "line 4: Global cannot be used with Peers"),
        ("[X-Fleet]\nMachineOf=db", "line 4: MachineOf= needs"),
        ("[X-Fleet]\nMachineMetadata=ssd", "line 4: MachineMetadata=ssd"),
        ("[X-Fleet]\nConflicts=[a", "line 4: Conflicts= needs"),
        ("[X-Fleet]\nExclusive=ture", "line 4: Exclusive= must"),
        ("[X-Fleet]\nPinned=ture", "line 4: Pinned= must"),
        ("[X-Fleet]\nPined=true", "line 4: there is no rule"),
        ("[X-Fleet]\nPinned=true\nGlobal=true", "line 4: Global cannot be used with Pinned"),
        ("KillMode=none\n[X-Fleet]\nExclusive=yes", "line 3: an exclusive unit"),
        (&"#".repeat(2048), "line 3: line too long"),
        (&"\n".repeat(UNIT_BYTES_MAX), "a unit is limited"),
    ] {
        let found = parse_unit("web.service", &format!("{SERVICE}{more}")).unwrap_err().to_string();
        assert!(found.starts_with(error), "{more}: {found}");
    }
    for name in ["../web.service", "web.scope", "web.timer"] {
        assert!(parse_unit(name, SERVICE).is_err(), "{name}");
    }
    let valid = "\u{feff}[Service]\r\nExecStart=-sh -c \"echo it's \\\r\n 100%% %i\"\r\n[X-Own]\r\nA=b";
    assert_eq!(parse_unit("web@.service", valid).err(), None);
}

#[test]
fn changes_apply_together_or_not_at_all() {
    let mut cluster = Cluster::of(&["a"]);
    cluster.start("web", "");
    let put = |name| Change::Put(Box::new(Submission { unit: unit(name, "", 1), ..Submission::default() }));
    let error = cluster.apply(ScheduleCommand::Change(vec![put("db"), put("web")])).unwrap_err();
    assert_eq!(
        (error.to_string(), cluster.table().units.len()),
        ("web.service was changed by another command meanwhile".into(), 1)
    );
    assert_eq!(
        [UNITS_MAX - 1, UNITS_MAX].map(|count| check_room(count, &[put("db")]).is_ok()),
        [true, false]
    );
}

#[test]
fn signers_file_accepts_both_line_formats_and_rejects_restrictions_that_it_would_ignore() {
    let signers =
        parse_file(&format!("\u{feff}# keys\r\n\r\nops@example.org {KEY}\r\n  {KEY} \"a\" %b")).unwrap();
    assert_eq!([signers[0].name(), signers[1].name()], ["ops@example.org", "_a___b"]);
    for line in [
        format!("ops valid-before=\"20200101\" {KEY}"),
        format!("cert-authority {KEY}"),
        KEY[..KEY.len() - 4].to_owned(),
    ] {
        assert!(parse_file(&format!("\n{line}")).unwrap_err().starts_with("line 2: "), "{line}");
    }
}

#[test]
fn services_are_found_by_container_name_service_id_or_service_name() {
    let service = LocalService { id: "host:web-1:80".into(), name: "shop".into(), ..LocalService::default() };
    for (command, wanted) in [
        ("/usr/bin/docker run --name web-%i -P nginx", (true, true, true)),
        ("/bin/sh -c 'exec docker run --name=%p-%i nginx'", (true, true, false)),
        ("/usr/bin/docker run -p 80 -e SERVICE_80_ID=host:web-1:80 nginx", (true, true, true)),
        ("/usr/bin/docker run -p 80 -e SERVICE_NAME=shop nginx", (false, true, true)),
        ("/usr/bin/docker run --name web-2 -p 80 -e SERVICE_NAME=shop nginx", (false, false, true)),
        ("/usr/bin/docker run --name ${NAME} -P nginx", (false, false, false)),
        ("/usr/bin/etcd --name web-1 -p 80", (false, false, false)),
    ] {
        let matcher = ServiceMatcher::of("web@1.service", &format!("[Service]\nExecStart={command}"));
        assert_eq!(
            (matcher.owns(&service), matcher.depends_on(&service), matcher.expects_service),
            wanted,
            "{command}"
        );
    }
}
