//! Submits units with real files, keys and credential helpers to a table in memory.

use std::cell::RefCell;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use corediscover_base::unit_file::template_of;
use corediscover_catalog::acl::SecurityStatus;
use corediscover_catalog::schedule::Schedule;
use corediscover_catalog::schedule::attachments::Attachments;
use corediscover_catalog::schedule::change::Change;
use corediscover_catalog::schedule::overview::{MachineView, ScheduleQuery, ScheduleRows};
use corediscover_catalog::schedule::rows::{Phase, Presence};
use corediscover_host::console::Console;
use corediscover_host::hint::report;
use serde_json::json;

use super::Workstation;
use crate::model::attach::seal::digest_of;
use crate::operations::cluster::Cluster;
use crate::operations::deploy::{self, Options, RequestedUnit};
use crate::operations::signers::KeyFiles;
use crate::operations::transport::{Request, Transport};
use crate::signing::SigningKey;

struct Fixture {
    directory: tempfile::TempDir,
    table: RefCell<Schedule>,
}

struct Transcript(String);

impl Console for Transcript {
    fn data(&mut self, text: &str) -> anyhow::Result<()> {
        self.note(text);
        Ok(())
    }

    fn bytes(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        self.data(str::from_utf8(bytes)?)
    }

    fn note(&mut self, text: &str) {
        self.0.extend([text, "\n"]);
    }

    fn verbatim_note(&mut self, text: &str) {
        self.note(text);
    }
}

impl Transport for Fixture {
    fn send(&self, request: &Request) -> anyhow::Result<String> {
        let mut table = self.table.borrow_mut();
        let query = match request {
            Request::Units(names) => ScheduleQuery::Units(names.iter().cloned().collect()),
            Request::Salts(names) => ScheduleQuery::Salts(names.iter().cloned().collect()),
            Request::Security => return Ok(json!(SecurityStatus::default()).to_string()),
            Request::Changes(changes) => {
                assert!(serde_json::to_vec(changes)?.len() <= 2 << 20);
                assert!(!matches!(changes.last(), Some(Change::Attach(_))));
                for mut change in changes.iter().cloned() {
                    change.prepare().unwrap();
                    table.change(&change)?;
                }
                return Ok("true".to_owned());
            }
            _ => ScheduleQuery::Overview,
        };
        let response = match table.query(&query) {
            ScheduleRows::Units(units) => json!(units),
            ScheduleRows::Salts(salts) => json!(salts),
            ScheduleRows::Overview(mut overview) => {
                let signers = [SigningKey::read(&self.path("key"))?.public.fingerprint()].into();
                let machine = MachineView { signers, presence: Presence::Online, ..MachineView::default() };
                overview.machines.insert("host".to_owned(), machine);
                overview.inventories.entry("host".to_owned()).or_default();
                (overview.cluster, overview.unplanned) = ("test".to_owned(), false);
                json!(overview)
            }
            _ => json!(null),
        };
        Ok(response.to_string())
    }
}

impl Fixture {
    fn new(script: &str) -> Self {
        let fixture = Self { directory: tempfile::tempdir().unwrap(), table: RefCell::default() };
        fixture.shell(&format!("ssh-keygen -q -t ed25519 -N '' -f key\n{script}"));
        fixture
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn shell(&self, script: &str) {
        assert!(
            Command::new("sh").args(["-ec", script]).current_dir(&self.directory).status().unwrap().success()
        );
    }

    /// Returns the output. `rules` is the `[X-Fleet]` section of the local file, if there is one.
    fn submit(&self, names: &str, rules: Option<&str>, replace: bool) -> String {
        let unit = |name| RequestedUnit {
            file: rules.map(|rules| format!("[Service]\nExecStart=/bin/true\n[X-Fleet]\n{rules}\n")),
            path: rules.map(|_| self.path("unit")),
            is_from_template: rules.and(template_of(&format!("{name}.service"))).is_some(),
            name: format!("{name}.service"),
            attachments: None,
        };
        let mut units: Vec<_> = names.split(' ').map(unit).collect();
        let (cluster, mut output) = (Cluster::new(self), Transcript(String::new()));
        let keys = KeyFiles { given: Some(self.path("key")), ..KeyFiles::default() };
        let options = Options { desired: Phase::Inactive, replace, stop_first: false, wait: None };
        let result = Workstation::new(|name| {
            ["HOME", "PATH", "XDG_RUNTIME_DIR"].contains(&name).then(|| self.path(""))
        })
        .attach(&cluster, &mut units, replace, &mut output)
        .and_then(|()| deploy::run(&cluster, &keys, units, &options, &mut output));
        output.0.extend(result.err().as_ref().map(report));
        assert!(!output.0.contains("hunter2"), "{}", output.0);
        output.0
    }

    fn attached(&self, name: &str) -> Arc<Attachments> {
        let table = self.table.borrow();
        table.attachments[&digest_of(&table.units[&format!("{name}.service")].signed.text).unwrap()].clone()
    }
}

const ENV: Option<&str> = Some("AttachFile=env");

#[test]
fn files_arrive_with_their_bytes_modes_and_owners() {
    let fixture =
        Fixture::new(r"printf '\377\r\n' >'a b'; mkdir -p d/e; touch d/e/f; chmod +x d/e/f; ln -s e d/g");
    let output =
        fixture.submit("a", Some("AttachFile=\"~/a b\" name=%p mode=0400 owner=7:8\nAttachFile=d/"), false);
    assert!(output.contains("d/ (2 files)") && output.contains("anyone with API access"), "{output}");
    let files = &fixture.attached("a").files;
    let found: Vec<_> =
        files.iter().map(|(name, file)| (&**name, file.mode, file.owner, file.group)).collect();
    assert_eq!(found, [("a", 0o400, 7, 8), ("d/e/f", 0o555, 0, 0), ("d/g/f", 0o555, 0, 0)]);
    assert_eq!(&*files["a"].content.0, b"\xff\r\n");
}

#[test]
fn unusable_files_are_refused_before_the_protocol_is_raised() {
    for (script, expected) in [
        ("", "relative to the unit file"),
        ("mkfifo env", "FIFO"),
        ("ln -s nothing env", "broken link"),
        ("ln -s env env", "broken link"),
        ("mkdir env", "empty directory"),
        ("mkdir env; ln -s . env/a", "contains it"),
        ("mkdir env; ln -s ../key.pub env/a", "outside"),
        ("truncate -s 10G env", "limit"),
        ("mkdir env; cd env; touch $(seq 257)", "limit"),
        ("mkdir env; touch env/b", "two files"),
        ("touch env", "as a file and as a directory"),
    ] {
        let fixture = Fixture::new(script);
        let output = fixture.submit("a", Some("AttachFile=env\nAttachFile=key.pub name=env/b"), false);
        assert!(output.contains(expected) && !fixture.table.borrow().extended, "{script}: {output}");
    }
}

#[test]
fn a_unit_without_declarations_loses_its_seal_and_keeps_the_protocol() {
    let fixture = Fixture::new("");
    fixture.submit("a", Some("AttachmentDigest=ab"), false);
    assert!(fixture.table.borrow().units.len() == 1 && !fixture.table.borrow().extended);
}

#[test]
fn only_replacing_a_changed_file_changes_the_attachments() {
    let fixture = Fixture::new("echo hunter2 >env");
    fixture.submit("a", ENV, false);
    let first = fixture.attached("a");
    assert!(!fixture.submit("a", ENV, false).contains("differs"));
    fixture.submit("a", ENV, true);
    fixture.shell("rm env");
    assert!(fixture.submit("a", ENV, false).contains("using the version in the cluster"));
    assert!(fixture.submit("a", ENV, true).contains("nothing was changed"));
    fixture.shell("echo other >env");
    assert!(fixture.submit("a", ENV, false).contains("Only its attachments differ (env)"));
    assert_eq!(fixture.attached("a"), first);
    fixture.submit("a", ENV, true);
    assert_ne!(fixture.attached("a").salt, first.salt);
}

#[test]
fn instances_share_the_attachments_of_their_template() {
    let fixture = Fixture::new("echo one >env");
    fixture.submit("a@", ENV, false);
    assert!(!fixture.submit("a@1", ENV, false).contains("differs"));
    fixture.shell("echo two >env");
    fixture.submit("a@2", None, false);
    assert_eq!(fixture.attached("a@2"), fixture.attached("a@1"));
    fixture.submit("a@1 a@2", ENV, true);
    assert_eq!(fixture.attached("a@").files["env"].content.0, "two\n");
    assert_eq!(fixture.table.borrow().attachments.len(), 2);
}

#[test]
fn attachments_that_depend_on_the_instance_need_the_local_template() {
    let (fixture, rules) = (Fixture::new("echo one >1; echo two >2"), Some("AttachFile=%i name=env"));
    fixture.submit("a@", rules, false);
    assert!(!fixture.submit("a@1", rules, false).contains("differs"));
    assert_eq!(fixture.attached("a@1").files["env"].content.0, "one\n");
    fixture.submit("a@1", rules, true);
    assert!(fixture.submit("a@2", None, false).contains("local file"));
    assert_eq!(fixture.table.borrow().attachments.len(), 1);
}

#[test]
fn instances_of_one_file_do_not_count_as_different_versions() {
    for rules in ["AttachFile=env", "AttachFile=%i name=env"] {
        let fixture = Fixture::new("echo one >1; echo two >2; echo shared >env");
        let has_alarm = || {
            let mut table = fixture.table.borrow().clone();
            for name in ["a@1.service", "a@2.service"] {
                table.change(&Change::SetState { name: name.to_owned(), desired: Phase::Launched }).unwrap();
            }
            table.overview().alarms.iter().any(|alarm| alarm.message.contains("2 versions"))
        };
        fixture.submit("a@1", Some(rules), false);
        fixture.submit("a@2", Some(rules), false);
        assert!(!has_alarm(), "{rules}");
        fixture.submit("a@2", Some(&format!("{rules}\nConflicts=b.service")), true);
        assert!(has_alarm(), "{rules}");
    }
}

#[test]
fn large_attachments_are_sent_in_separate_requests() {
    let fixture = Fixture::new("truncate -s 900K env");
    fixture.submit("a@1 a@2 b", ENV, false);
    assert_eq!(fixture.attached("a@2").files, fixture.attached("b").files);
}

const LOGINS: &str = r#"mkdir .docker containers
echo '{"auths": {"https://index.a.example.com/v1/": {"auth": "bWU6aHVudGVyMg=="},
    "https://index.a.example.com/v1/access-token": {"auth": "eDp5"},
    "b.example.com": {"auth": "eDo=", "identitytoken": "hunter2"}, "bad.example.com": {"auth": "hunter2"}},
    "credHelpers": {"c.example.com": "test", "locked.example.com": "test"}}' >.docker/config.json
echo '{"credsStore": "test"}' >containers/auth.json
cat >docker-credential-test <<'END'
#!/bin/sh
read -r key
case $1:$key in
list:) echo '{"https://d.example.com": "you"}';;
get:c.* | get:https://d.*) echo '{"Username": "you", "Secret": "hunter2"}';;
get:locked.*) echo hunter2; exit 3;;
*) echo credentials not found in native keychain; exit 1;;
esac
END
chmod +x docker-credential-test"#;

#[test]
fn only_the_requested_login_is_attached_under_its_original_key() {
    let fixture = Fixture::new(LOGINS);
    for (name, key, user) in [
        ("a", "https://index.a.example.com/v1/", "me"),
        ("b", "b.example.com", "<token>"),
        ("c", "c.example.com", "you"),
        ("d", "https://d.example.com", "you"),
    ] {
        fixture.submit(name, Some("AttachLogin=%p.example.com"), false);
        assert_eq!(
            json!(fixture.attached(name).logins),
            json!({key: {"Username": user, "Password": "hunter2"}})
        );
    }
}

#[test]
fn an_unusable_login_is_explained_without_its_secret() {
    let fixture = Fixture::new(LOGINS);
    for (registry, expected) in [
        ("bad.example.com", "Base64"),
        ("locked.example.com", "exit status: 3"),
        ("a.example.com:5000", "no such login"),
    ] {
        let output = fixture.submit("a", Some(&format!("AttachLogin={registry}")), false);
        assert!(output.contains(expected) && output.contains("line 4"), "{output}");
    }
}
