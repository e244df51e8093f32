//! The stored formats. Clusters keep this data, so the fixtures must never change.

use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::schedule::validation::parse_unit;
use corediscover_host::versioned::Format;
use corediscover_registration::application::{LABEL, Registration};
use corediscover_scheduler::model::attach::seal::seal;
use serde_json::{Value, json};

use crate::model::container::{self, ContainerFile};
use crate::model::record::{self, Record};
use crate::model::unit::{Description, Supervision, is_from_release_0_4, version_of, without_replica_rules};

const RECORD: &str = include_str!("../../../../../tests/fixtures/apps-1/record.json");
const CONTAINER: &str = include_str!("../../../../../tests/fixtures/apps-1/container.json");
const UNIT: &str = include_str!("../../../../../tests/fixtures/apps-1/app.shop.db@1.service");
const LASTING_UNIT: &str = include_str!("../../../../../tests/fixtures/apps-2/app.shop.db@1.service");

fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

#[test]
fn a_record_of_format_1_opens_whole() {
    let format = Format::new(record::FORMAT);
    let record: Record = format.decode(RECORD.as_bytes()).unwrap();
    assert_eq!(
        serde_json::from_slice::<Value>(&Format::new(record.format()).encode(&record).unwrap()).unwrap(),
        parse(RECORD)
    );
    assert_eq!(record.current().unwrap().number, 1);
}

#[test]
fn a_container_file_of_format_1_opens_whole() {
    let file: ContainerFile = Format::new(container::FORMAT).decode(CONTAINER.as_bytes()).unwrap();
    let mut file = ContainerFile { format: 1, ..file };
    assert_eq!(json!(file), parse(CONTAINER));
    let label = &file.create.labels.as_ref().unwrap()[LABEL];
    assert_eq!(json!(serde_json::from_str::<Registration>(label).unwrap()), parse(label));

    file.resolve(&UnitName { application: "shop", service: "db", instance: "2" });
    let directory = "/run/corediscover-files/app.shop.db@2.service/files/0";
    assert_eq!(file.directories, [directory]);
    let binds =
        json!(["shop_data:/data:rw", "shop_db_0a1b2c3d_2:/cache:rw", format!("{directory}:/conf:ro,z")]);
    assert_eq!(json!(file.host().binds), binds);
}

#[test]
fn a_unit_of_format_1_opens_whole_and_keeps_its_version() {
    parse_unit("app.shop.db@1.service", UNIT).unwrap();
    let supervision = Supervision { restart: "always", restart_seconds: 2, stop_seconds: 10 };
    assert!(is_from_release_0_4("app.shop.db@1.service", UNIT));
    // A new unit has other commands, so only the declarations and the placement can be compared.
    let declarations =
        |text: &str| text.split_once("[X-Application]").unwrap().1.replace("Lasting=true\n", "");
    let rendered = Description::parse(UNIT).render("shop", "db", &supervision);
    assert_eq!(declarations(&rendered), declarations(without_replica_rules(UNIT)));
    assert_eq!(version_of(UNIT), "v28043b1dc7");
}

#[test]
fn a_unit_with_a_lasting_container_opens_whole() {
    parse_unit("app.shop.db@1.service", LASTING_UNIT).unwrap();
    let description = Description::parse(LASTING_UNIT);
    assert!(!is_from_release_0_4("app.shop.db@1.service", LASTING_UNIT));
    assert!(description.may_finish && description.restarts_unhealthy);
    let supervision = Supervision { restart: "on-failure", restart_seconds: 2, stop_seconds: 10 };
    assert_eq!(description.render("shop", "db", &supervision), LASTING_UNIT);
}

#[test]
fn a_container_file_of_format_2_opens_whole() {
    let text = include_str!("../../../../../tests/fixtures/apps-3/container.json");
    let file: ContainerFile = Format::new(container::FORMAT).decode(text.as_bytes()).unwrap();
    assert_eq!(json!(ContainerFile { format: 2, ..file }), parse(text));
}

#[test]
fn a_unit_with_synced_and_adopted_data_opens_whole() {
    let text = include_str!("../../../../../tests/fixtures/apps-3/app.shop.web@1.service");
    parse_unit("app.shop.web@1.service", text).unwrap();
    let supervision = Supervision { restart: "on-failure", restart_seconds: 2, stop_seconds: 10 };
    assert_eq!(Description::parse(text).render("shop", "web", &supervision), text);
}

#[test]
fn a_record_with_users_and_commits_opens_whole() {
    let (text, format) =
        (include_str!("../../../../../tests/fixtures/apps-3/record.json"), Format::new(record::FORMAT));
    let record: Record = format.decode(text.as_bytes()).unwrap();
    assert_eq!(
        serde_json::from_slice::<Value>(&Format::new(record.format()).encode(&record).unwrap()).unwrap(),
        parse(text)
    );
}

#[test]
fn a_record_with_the_changes_of_its_revisions_opens_whole() {
    let (text, format) =
        (include_str!("../../../../../tests/fixtures/apps-4/record.json"), Format::new(record::FORMAT));
    let record: Record = format.decode(text.as_bytes()).unwrap();
    assert_eq!(
        serde_json::from_slice::<Value>(&Format::new(record.format()).encode(&record).unwrap()).unwrap(),
        parse(text)
    );
}

#[test]
fn a_unit_with_settings_among_its_rules_opens_whole() {
    let text = include_str!("../../../../../tests/fixtures/apps-4/app.shop.db@1.service");
    parse_unit("app.shop.db@1.service", text).unwrap();
    let sealed = seal(LASTING_UNIT, &"a".repeat(64));
    let settings = Description::parse(text).settings();
    let policy = settings.backup.as_ref().unwrap();
    assert_eq!((policy.interval_seconds, policy.pause_millis, policy.covers("shop_data")), (900, 2000, true));
    assert_eq!((settings.served_port, settings.login_digest.clone()), (Some(5432), Some("b".repeat(64))));
    assert_eq!(version_of(text), version_of(&sealed));
    assert_eq!(settings.apply_to(&sealed), text);
}
