//! The treatment of the paths on the workstation.

use std::collections::BTreeMap;
use std::path::Path;

use corediscover_catalog::schedule::attachments::Content;
use serde_json::{Value, json};

use crate::model::compose::Project;
use crate::model::local::{
    Choice, Circumstances, Entry, EntryKind, LocalPaths, Owner, ROOT, Treatment, Tree, decide, mounted_paths,
};
use crate::model::translate::{Inputs, Translation, translate};
use crate::model::unit::Description;

const OPERATOR: u32 = 1000;

/// Each mount is `PATH` or `PATH:ro`, relative to the project.
pub(super) fn mounting(mounts: &[&str]) -> Value {
    let mount = |text: &&str| {
        let path = text.trim_end_matches(":ro");
        json!({"type": "bind", "source": format!("/project/{path}"), "target": format!("/{path}"), "read_only": path != *text})
    };
    json!({"image": "a", "volumes": mounts.iter().map(mount).collect::<Vec<_>>()})
}

/// A project on a workstation.
#[derive(Default)]
struct Checkout {
    /// The files, by their paths in the project.
    files: BTreeMap<String, Entry>,
    choices: BTreeMap<String, Choice>,
    earlier: Vec<Description>,
}

impl Checkout {
    fn with(tracked: &[&str], untracked: &[&str]) -> Self {
        let file = |name: &&str| {
            let kind = EntryKind::File { bytes: 1, content: Content::default() };
            let owner = Owner { user: OPERATOR, group: OPERATOR };
            (
                (*name).to_owned(),
                Entry {
                    kind,
                    mode: 0o644,
                    owner,
                    is_tracked: tracked.contains(name),
                    is_loose_text: name.ends_with("yml"),
                    has_own_owner: false,
                    is_database: name.ends_with("sqlite"),
                },
            )
        };
        Self { files: tracked.iter().chain(untracked).map(file).collect(), ..Self::default() }
    }

    fn tree(&self, path: &Path) -> Tree {
        let mut tree = Tree::default();
        for (name, entry) in &self.files {
            if let Ok(relative) = Path::new("/project").join(name).strip_prefix(path) {
                tree.entries.insert(
                    ROOT.to_owned(),
                    Entry { kind: EntryKind::Directory, mode: 0o755, ..entry.clone() },
                );
                tree.entries.insert(relative.to_str().unwrap().to_owned(), entry.clone());
            }
        }
        tree
    }

    fn decide(&self, project: &Project) -> LocalPaths {
        let trees = mounted_paths(project).into_iter().map(|path| (path.clone(), self.tree(&path))).collect();
        let circumstances = Circumstances {
            choices: &self.choices,
            earlier: &self.earlier,
            adopted: &BTreeMap::new(),
            own_user: self.files.values().next().map_or(OPERATOR, |entry| entry.owner.user),
        };
        decide(project, &trees, circumstances)
    }

    fn treatment(&self, services: Value, path: &str) -> Treatment {
        let local = self.decide(&project(services));
        assert_eq!(local.problems, []);
        local.mounted[&Path::new("/project").join(path)].treatment
    }

    fn deploy(&mut self, project: &Project) -> Translation {
        let inputs =
            Inputs { local: self.decide(project), earlier: self.earlier.clone(), ..Inputs::default() };
        let translation = translate(project, &inputs).map_err(|problems| problems[0].to_string()).unwrap();
        self.earlier =
            translation.services.values().map(|service| Description::parse(&service.text)).collect();
        self.choices.clear();
        translation
    }
}

fn project(services: Value) -> Project {
    Project::new(Path::new("/project"), json!({"name": "shop", "services": services}), &Value::Null).unwrap()
}

#[test]
fn content_and_git_decide_without_a_flag() {
    let checkout = Checkout::with(
        &["conf/site.conf", "uploads/.gitkeep", "pg/README.md"],
        &["settings.json", "certs/key"],
    );
    for (mount, wanted) in [
        ("conf", Treatment::Synced),
        ("conf:ro", Treatment::Sent),
        ("certs:ro", Treatment::Sent),
        ("settings.json", Treatment::Sent),
        ("uploads", Treatment::Data),
        ("pg", Treatment::Data),
        ("missing", Treatment::Data),
    ] {
        assert_eq!(
            checkout.treatment(json!({"web": mounting(&[mount])}), mount.trim_end_matches(":ro")),
            wanted,
            "{mount}"
        );
    }
}

#[test]
fn writable_database_file_is_data_unless_the_service_has_several_replicas() {
    let (checkout, mut web) = (Checkout::with(&[], &["app.sqlite"]), mounting(&["app.sqlite"]));
    assert_eq!(checkout.treatment(json!({"web": web}), "app.sqlite"), Treatment::Data);
    assert_eq!(
        checkout.treatment(json!({"web": mounting(&["app.sqlite:ro"])}), "app.sqlite"),
        Treatment::Sent
    );
    web["scale"] = 2.into();
    assert_eq!(checkout.treatment(json!({"web": web}), "app.sqlite"), Treatment::Sent);
}

#[test]
fn replicas_get_their_own_copies_unless_another_service_shares_the_directory() {
    let (checkout, mut web) = (Checkout::with(&["site/index.html"], &[]), mounting(&["site"]));
    web["scale"] = 3.into();
    assert_eq!(checkout.treatment(json!({"web": web}), "site"), Treatment::Sent);
    assert_eq!(
        checkout.treatment(json!({"web": web, "job": mounting(&["site"])}), "site"),
        Treatment::Synced
    );
}

#[test]
fn a_few_text_files_beside_tracked_ones_are_sent_too() {
    let mut checkout = Checkout::with(&["conf/example.conf"], &["conf/local.yml"]);
    let web = &checkout.deploy(&project(json!({"web": mounting(&["conf"])}))).services["web"];
    assert_eq!(
        web.contents.digests.keys().collect::<Vec<_>>(),
        ["files/0/example.conf", "files/0/local.yml"]
    );
}

#[test]
fn an_empty_directory_is_synced_once_git_tracks_files_in_it() {
    let (mut checkout, services) = (Checkout::default(), json!({"web": mounting(&["dags"])}));
    checkout.deploy(&project(services.clone()));
    checkout.files = Checkout::with(&[], &["dags/state"]).files;
    assert_eq!(checkout.treatment(services.clone(), "dags"), Treatment::Data);
    checkout.files = Checkout::with(&["dags/report.py"], &[]).files;
    assert_eq!(checkout.treatment(services, "dags"), Treatment::Synced);
}

#[test]
fn existing_data_is_never_replaced_by_a_sent_copy() {
    let (mut checkout, mut web) = (Checkout::with(&["conf/site.conf"], &[]), mounting(&["conf"]));
    checkout.deploy(&project(json!({"web": web})));
    web["x-pinned"] = false.into();
    assert_eq!(checkout.treatment(json!({"web": web}), "conf"), Treatment::Data);
}

#[test]
fn all_open_choices_are_listed_at_once() {
    let checkout = Checkout::with(&["conf/site.conf"], &["conf/local.conf", "db/table"]);
    let problems = checkout.decide(&project(json!({"web": mounting(&["conf", "db"])}))).problems;
    let [conf, db] = &problems[..] else { panic!("{problems:?}") };
    assert!(
        conf.reason.contains("does not track (local.conf)") && conf.fix.contains("--tracked ./conf"),
        "{conf:?}"
    );
    assert!(db.fix.contains("--upload ./db") && !db.fix.contains("--tracked"), "{db:?}");
}

#[test]
fn later_deployments_keep_leaving_out_untracked_files_and_fail_without_git() {
    let (mut checkout, project) =
        (Checkout::with(&["conf/site.conf"], &["conf/dump"]), project(json!({"web": mounting(&["conf"])})));
    checkout.choices.insert("./conf".to_owned(), Choice::Tracked);
    let first = checkout.deploy(&project);
    let second = checkout.deploy(&project);
    assert_eq!(first.services["web"].text, second.services["web"].text);
    assert_eq!(second.services["web"].contents.digests.keys().collect::<Vec<_>>(), ["files/0/site.conf"]);
    assert!(second.notes.iter().any(|note| note.ends_with("git does not track: dump")), "{:?}", second.notes);

    checkout.files.values_mut().for_each(|entry| entry.is_tracked = false);
    assert_eq!(checkout.decide(&project).problems[0].reason, "git tracks no file in ./conf");
}

#[test]
fn another_operators_checkout_gives_the_same_version() {
    let project = project(json!({"web": mounting(&["conf", "uploads", "settings.json"])}));
    let mut checkout = Checkout::with(&["conf/site.conf", "settings.json"], &["uploads/.gitkeep"]);
    let first = checkout.deploy(&project).services.remove("web").unwrap();
    checkout.files.remove("uploads/.gitkeep");
    for entry in checkout.files.values_mut() {
        (entry.owner.user, entry.mode) = (1001, 0o664);
    }
    let second = checkout.deploy(&project).services.remove("web").unwrap();
    assert_eq!((first.text, first.attachments), (second.text, second.attachments));
}

#[test]
fn large_content_travels_in_a_bundle_up_to_the_limit() {
    let (mut checkout, project) =
        (Checkout::with(&["site/film"], &[]), project(json!({"web": mounting(&["site:ro"])})));
    let set_size = |checkout: &mut Checkout, bytes| {
        checkout.files.get_mut("site/film").unwrap().kind =
            EntryKind::File { bytes, content: Content::default() };
    };
    set_size(&mut checkout, 30 << 20);
    let web = &checkout.deploy(&project).services["web"];
    assert_eq!((web.bundles.len(), web.contents.digests.len()), (1, 0));
    assert!(!web.text.contains(&web.bundles[0].id), "every user of a machine can read the unit");
    set_size(&mut checkout, 3 << 30);
    assert!(checkout.decide(&project).problems[0].reason.contains("the limit is 256"));
}

#[test]
fn a_reader_above_or_below_a_data_directory_sees_the_data_on_the_machine() {
    for read in ["data", "data/db/log"] {
        let project =
            project(json!({"db": mounting(&["data/db"]), "backup": mounting(&[&format!("{read}:ro")])}));
        let assert_reads_data = |checkout: &mut Checkout| {
            let backup = Description::parse(&checkout.deploy(&project).services["backup"].text);
            assert_eq!(
                (backup.mounts[0].source.clone(), backup.rules.pinned),
                (format!("/var/lib/apps/shop/{read}"), true)
            );
        };
        assert_reads_data(&mut Checkout::default());

        let mut checkout = Checkout::with(&[], &[&format!("{read}/old")]);
        checkout.choices.insert("./data/db".to_owned(), Choice::Data);
        assert!(checkout.decide(&project).problems[0].reason.contains("it overlaps ./data/db"));
        checkout.choices.insert(format!("./{read}"), Choice::Data);
        assert_reads_data(&mut checkout);
    }
}

#[test]
fn data_in_the_home_directory_has_the_same_place_for_every_user_and_checkout() {
    for (directory, source) in [("/home/ops/shop", "/home/ops/pg"), ("/builds/1/shop", "/root/pg")] {
        let model = |source| json!({"name": "shop", "services": {"db": {"volumes": [{"type": "bind", "source": source, "target": "/data"}]}}});
        let project = Project::new(Path::new(directory), model(source), &model("~/pg/")).unwrap();
        assert_eq!(
            Checkout::default().decide(&project).mounted[Path::new(source)].on_machine,
            "/var/lib/apps/shop/_home/pg"
        );
    }
}

#[test]
fn a_volume_that_is_bound_to_a_local_path_is_treated_like_a_bind_mount() {
    let model = json!({
        "name": "shop",
        "services": {"db": {"image": "db", "volumes": [{"type": "volume", "source": "data", "target": "/data"}]}},
        "volumes": {"data": {"name": "shop_data", "driver_opts": {"type": "none", "o": "bind", "device": "/project/pg"}}},
    });
    for (is_deployed, source) in [(false, "/var/lib/apps/shop/pg"), (true, "shop_data")] {
        let mut project = Project::new(Path::new("/project"), model.clone(), &Value::Null).unwrap();
        project.unwrap_bound_volumes(|_| is_deployed);
        let db = Description::parse(&Checkout::default().deploy(&project).services["db"].text);
        assert_eq!(db.mounts[0].source, source);
    }
}
