//! Signs units with the real `ssh-keygen`, and checks which of them a machine accepts.

use std::path::Path;
use std::process::Command;

use corediscover_catalog::schedule::rows::SignedUnit;
use corediscover_catalog::schedule::signer::parse_file;

use super::trust::Trust;
use super::unit_files::RECORDS_FORMAT;
use crate::model::executor::Installed;
use crate::signature::signer_of;
use crate::signing::SigningKey;

fn new_key(directory: &Path, kind: &str) -> SigningKey {
    let path = directory.join(kind);
    let status = Command::new("ssh-keygen")
        .args(["-q", "-N", "", "-t"])
        .args(kind.split(' '))
        .arg("-f")
        .arg(&path)
        .status();
    assert!(status.unwrap().success());
    std::fs::remove_file(path.with_added_extension("pub")).unwrap();
    SigningKey::read(&path).unwrap()
}

fn unit(name: &str, version: u64) -> SignedUnit {
    SignedUnit {
        name: name.into(),
        text: "[Service]\nExecStart=/bin/true\n".into(),
        version,
        ..SignedUnit::default()
    }
}

fn signed(key: &SigningKey, cluster: &str, mut unit: SignedUnit) -> SignedUnit {
    key.sign(cluster, &mut [&mut unit]).unwrap();
    unit
}

fn machine(directory: &Path) -> Trust {
    let mut trust = Trust::open(directory).unwrap();
    trust.join("ours").unwrap();
    trust
}

#[test]
fn signatures_of_all_key_types_are_verified() {
    let directory = tempfile::tempdir().unwrap();
    for kind in ["ed25519", "rsa -b 2048 -m PEM", "ecdsa -b 256", "ecdsa -b 384", "ecdsa -b 521"] {
        let key = new_key(directory.path(), kind);
        let (mut unit, signers) = (signed(&key, "ours", unit("web.service", 1)), [key.public]);
        assert_eq!(machine(directory.path()).accept(&unit, &signers), Ok(()), "{kind}");
        unit.text.push('#');
        assert!(machine(directory.path()).accept(&unit, &signers).is_err(), "{kind}");
    }
}

#[test]
fn unsigned_altered_foreign_and_older_units_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let [key, stranger] = ["ed25519", "ecdsa"].map(|kind| new_key(directory.path(), kind));
    let (signers, ours) = ([key.public.clone()], |unit| signed(&key, "ours", unit));
    let good = ours(ours(unit("web@.service", 1)).derive("web@1.service", 5));
    let mut trust = machine(directory.path());
    assert_eq!(trust.accept(&good, &signers), Ok(()));
    trust.save().unwrap();
    let mut trust = machine(directory.path());
    let forged_template = ours(unit("web@.service", 9).derive("web@1.service", 9));
    for (bad, reason) in [
        (unit("web@1.service", 9), "not signed"),
        (SignedUnit { version: 9, ..good.clone() }, "altered"),
        (SignedUnit { name: "web@2.service".into(), ..good.clone() }, "altered"),
        (signed(&key, "theirs", unit("web@1.service", 9)), "another cluster"),
        (signed(&stranger, "ours", unit("web@1.service", 9)), "not an allowed signer"),
        (ours(unit("web@1.service", 4)), "older than 5"),
        (ours(unit("../web.service", 9)), "invalid character"),
        (ours(ours(unit("db.service", 9)).derive("web@1.service", 9)), "another unit"),
        (SignedUnit { origin: None, ..forged_template.clone() }, "altered"),
        (forged_template, "not signed"),
    ] {
        let found = trust.accept(&bad, &signers).unwrap_err();
        assert!(found.contains(reason), "{reason}: {found}");
    }
    assert_eq!(trust.accept(&good, &signers), Ok(()), "a refused version does not count as seen");
    assert!(trust.join("theirs").is_err());
}

#[test]
fn files_and_signatures_of_format_1_stay_valid() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures/protocol-6/executor");
    let read = |name| std::fs::read_to_string(directory.join(name)).unwrap();
    let records: Vec<Installed> = RECORDS_FORMAT.decode(read("records.json").as_bytes()).unwrap();
    let [Installed { assignment, started: true, .. }] = &records[..] else { panic!("{records:?}") };
    let mut trust = Trust::open(&directory).unwrap();
    assert!(trust.is_saved(&assignment.unit));
    assert_eq!(trust.accept(&assignment.unit, &parse_file(&read("allowed_signers")).unwrap()), Ok(()));
}

/// The fixtures were made without hardware. `ssh-keygen -Y check-novalidate` of OpenSSH 9.2 accepts them.
#[test]
fn signatures_of_security_keys_are_verified() {
    for name in ["sk_ed25519", "sk_ecdsa"] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures/ssh").join(name);
        let key = SigningKey::read(&path.with_extension("pub")).unwrap().public;
        let signature = std::fs::read_to_string(path.with_extension("sig")).unwrap();
        assert_eq!(
            ["message", "altered"].map(|text| signer_of(&signature, text)),
            [Some(key.key().to_vec()), None]
        );
    }
}
