//! A database returns from the bucket after the loss of all machines.

use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::json;
use tempfile::TempDir;

use super::bank::Bank;
use super::{BY_REQUEST, STAGING, deploy_bank, holders};
use crate::deployments::postgres::database::import_image;
use crate::deployments::project::Project;
use crate::deployments::{assert_has, boot};
use crate::host::Host as _;
use crate::machines::{Network, TIMEOUT};
use crate::manual;
use crate::wait::eventually;

const CREDENTIALS: &str = "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret\n";

/// An S3 server with the bucket `backups`, which anybody can read.
struct Storage {
    server: Child,
    url: String,
    _directory: TempDir,
}

impl Storage {
    fn start(address: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let identities = json!({"identities": [
            {"name": "anonymous", "actions": ["Read", "List"]},
            {"name": "cluster", "credentials": [{"accessKey": "id", "secretKey": "secret"}], "actions": ["Read", "List", "Write"]},
        ]});
        corediscover_host::files::write_atomic(
            &directory.path().join("s3.json"),
            identities.to_string().as_bytes(),
            0o600,
        )
        .unwrap();
        let server = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("target/clients/bin/weed"))
            .args(["server", "-dir=.", "-s3", "-s3.config=s3.json", "-master.telemetry=false"])
            .args([
                "-master.volumeSizeLimitMB=256",
                "-volume.max=32",
                &format!("-ip={address}"),
                &format!("-ip.bind={address}"),
            ])
            .current_dir(&directory)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("`make test-all` installs SeaweedFS");
        let storage = Self { server, url: format!("http://{address}:8333/backups"), _directory: directory };
        let create =
            format!("curl -s -X POST http://{address}:8888/buckets/backups/; curl -fs {}", storage.url);
        eventually(TIMEOUT, "the bucket exists", || {
            TcpStream::connect((address, 8333)).ok()?;
            Command::new("sh").args(["-c", &create]).output().ok().filter(|output| output.status.success())
        });
        storage
    }

    /// The keys of the objects.
    fn list(&self, project: &Project) -> Vec<String> {
        let listing = project.run(&format!("curl -fs '{}?list-type=2&max-keys=1000'", self.url));
        listing.split("<Key>").skip(1).map(|rest| rest.split('<').next().unwrap().to_owned()).collect()
    }
}

impl Drop for Storage {
    fn drop(&mut self) {
        drop(self.server.kill());
        drop(self.server.wait());
    }
}

#[test]
fn database_returns_from_the_bucket_after_the_loss_of_all_machines() {
    let network = Network::new(129);
    let storage = Storage::start(&network.host());
    let lost = boot(&network, [1]);
    let before = deploy_bank(&lost, BY_REQUEST);
    let output = before.run("corediscover app backup 2>&1");
    assert_has(&output, "the backups do not survive the loss of that machine");

    lost[0].write("/root/s3.env", CREDENTIALS.as_bytes());
    lost[0].shell(&format!(
        "chmod 600 /root/s3.env; corediscover snapshot schedule --upload {}/prod --credentials-file /root/s3.env \
         --recipients-file /home/core/.ssh/authorized_keys",
        storage.url
    ));
    // The only snapshot in the bucket is older than these backups.
    let bank = Bank(&lost[0]);
    let (acknowledged, backup) = bank.under_load(|| {
        before.back_up();
        (bank.transfers(), before.back_up())
    });
    assert_eq!(holders(&backup), ["bucket", &lost[0].name].into());
    drop(lost);

    let blank = boot(&network, [2, 3]);
    blank.iter().for_each(import_image);
    let (after, objects) = (Project::new(&blank), storage.list(&before));
    let snapshot = objects.iter().rfind(|key| key.ends_with(".snap.age")).unwrap();
    let output = after.run(&format!(
        "curl -fsO {}/{snapshot}; fleetctl up --wait 4m --restore *.snap.age 2>&1",
        storage.url
    ));
    assert_has(&output, &format!("restoring shop/db: backup {}", backup["id"].as_str().unwrap()));
    assert!(!output.contains("has not reported the backups"), "{output}");
    Bank(&blank[0]).audit(acknowledged);

    after.write(&super::bank::compose(BY_REQUEST));
    assert_eq!(holders(&after.back_up()).len(), 2);
    let now = storage.list(&after);
    assert!(
        objects.iter().all(|key| now.contains(key)),
        "the new cluster leaves the old one's objects alone"
    );

    let (cluster, _) = backup["copies"][0]["repository"].as_str().unwrap().split_once('/').unwrap();
    let password = after.run(&format!(
        "curl -fs {}/prod/volumes/{cluster}/shop.password.age | age -d -i .ssh/id_rsa",
        storage.url
    ));
    assert_eq!(after.run("corediscover app backups --password").trim(), password);
    let commands: [String; 4] = manual::lines("Recovery with plain restic");
    let script = commands
        .join("\n")
        .replace("https://s3.example.com/BUCKET/PREFIX", &format!("{}/prod", storage.url))
        .replace("CLUSTER_ID", cluster)
        .replace("SNAPSHOT_ID", backup["copies"][1]["snapshot"].as_str().unwrap())
        .replace("id_ed25519", "id_rsa");
    after.run(&format!(
        "curl -fsO {}/prod/volumes/{cluster}/shop.password.age\nset -a\n{CREDENTIALS}{script}",
        storage.url
    ));
    after.run("test -s restored/shop_data/PG_VERSION");

    let home = after.home("db", &blank);
    let staged = format!("find {STAGING} -name PG_VERSION");
    assert_ne!(home.shell(&staged), "");
    home.shell("corediscover uninstall --purge --force");
    assert_eq!(home.shell(&staged), "", "the unencrypted copy does not stay behind");
}
