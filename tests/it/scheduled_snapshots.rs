//! Tests scheduled snapshots and their uploads.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::mpsc::{self, Receiver};

use corediscover_backup::encryption::{encrypt, parse_recipients};
use corediscover_host::files::{MODE_PRIVATE, write_atomic};
use serde_json::{Value, json};

use crate::manual::lines;
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::{Running, bare_command, eventually, loopback};

const SECRET: &str = "s3/secret+4417";
/// The end of the name of an outdated snapshot, which the mock of S3 lists for a bucket in the host name.
const OLD_OBJECT: &str = "20200101T000000Z-1.snap.age";

fn server(name: &str) -> Machine {
    let machine = Machine::agent(name, &["-server", "-bootstrap"]).started();
    formed(&[&machine], 1);
    run(
        &machine,
        0,
        &format!(
            "ssh-keygen -q -t ed25519 -N '' -f key; printf '%s\\n' AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY={SECRET} >s3.env"
        ),
    );
    machine
}

/// Runs a script in the machine's home directory, and returns all of its output.
#[track_caller]
fn run(machine: &Machine, code: i32, script: &str) -> String {
    let (found, output, errors) = machine.types(script.trim_start_matches("sudo "));
    assert_eq!(found, code, "{script}\n{output}{errors}");
    output + &errors
}

fn write(path: PathBuf, content: impl AsRef<[u8]>) {
    write_atomic(&path, content.as_ref(), MODE_PRIVATE).unwrap();
}

fn report(machine: &Machine) -> Value {
    machine.get("/v1/operator/snapshots").unwrap_or_default()
}

fn files(store: &Value) -> Vec<String> {
    let snapshots = store["Snapshots"].as_array().into_iter().flatten();
    snapshots
        .map(|one| format!("{}/{}", store["Location"].as_str().unwrap(), one["Name"].as_str().unwrap()))
        .collect()
}

#[test]
fn new_cluster_keeps_restorable_snapshots_on_its_servers() {
    let server = server("m1");
    eventually(TIMEOUT, "the schedule is on", || {
        (report(&server)["Settings"]["Enabled"] == true).then_some(())
    });
    let client = Machine::agent("m2", &["-retry-join", &server.address.to_string()]).started();
    formed(&[&server, &client], 2);
    let [list, on, tune, off] = lines("Scheduled snapshots");
    run(&client, 0, "corediscover snapshot schedule --interval 10s --keep 1 --keep-daily 0");
    let directory = server.data().join("snapshots");
    write(directory.join("mine.snap"), "");
    assert!(server.put("/v1/kv/counter", "41"));
    let index = server.get("/v1/kv/counter").unwrap()[0]["ModifyIndex"].as_u64();
    eventually(TIMEOUT, "the next snapshot replaces the first", || {
        (report(&client)["Servers"]["m1"]["Snapshots"][0]["Index"].as_u64() >= index).then_some(())
    });
    run(&client, 0, "corediscover snapshot schedule --interval 1h");
    let [file] = &files(&report(&client)["Servers"]["m1"])[..] else { panic!("{}", report(&client)) };
    assert!(run(&client, 0, &list).contains(file));
    let found: BTreeSet<_> = fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert_eq!(found, [file.into(), directory.join("mine.snap")].into());
    assert_eq!(fs::metadata(file).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(!client.data().join("snapshots").exists());

    let script = format!(
        "corediscover kv delete counter && corediscover snapshot restore {file} && corediscover kv get counter"
    );
    assert!(run(&server, 0, &script).contains("\n41\n"));
    run(&client, 0, &tune);
    assert!(run(&client, 0, &off).contains("are off"));
    assert!(run(&client, 0, &on).contains("Snapshots every 15m"));
}

#[test]
fn failed_snapshots_and_uploads_are_reported_without_the_credentials() {
    let server = server("m1");
    write(server.data().join("snapshots"), "");
    assert!(run(&server, 1, "corediscover snapshot schedule").contains("the snapshot on m1 has failed"));
    assert!(run(&server, 0, "corediscover status").contains("warning: m1 cannot save scheduled snapshots"));
    fs::remove_file(server.data().join("snapshots")).unwrap();

    let schedule = "corediscover snapshot schedule --credentials-file s3.env --recipients-file";
    assert!(
        run(&server, 1, &format!("{schedule} key --upload http://localhost/b"))
            .contains("this is a private key")
    );
    assert!(run(&server, 1, &format!("{schedule} key.pub --upload s3://b")).contains("https://HOST/BUCKET"));
    let url = format!("http://{}:8333/backups", loopback());
    let [upload] = lines("Uploading snapshots");
    let upload = upload
        .replace("https://s3.example.com/BUCKET/PREFIX", &url)
        .replace("~/.ssh/authorized_keys", "key.pub");
    assert!(upload.contains(&url));
    let failure = run(&server, 1, &upload);
    assert!(failure.contains("the upload has failed") && failure.contains("Connection refused"), "{failure}");
    let (_, doctor, _) = server.command(&["doctor"]);
    assert!(doctor.contains(&format!("the upload of snapshots to {url} fails")), "{doctor}");
    for text in [failure, doctor, report(&server).to_string(), server.log()] {
        assert!(!text.contains(SECRET) && !text.contains("X-Amz"), "{text}");
    }
}

/// Serves one S3 request, and returns its first line. The access key `id` may do everything, and `writer` may only write.
fn serve_s3(stream: &TcpStream) -> std::io::Result<String> {
    let mut reader = BufReader::new(stream);
    let head: Vec<String> =
        (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    reader.read_exact(&mut vec![0; length.unwrap_or(0)])?;
    let request = head.first().cloned().unwrap_or_default();
    let has_key = |id: &str| request.contains(&format!("X-Amz-Credential={id}%2F"));
    // As at real providers, the host name can select the bucket. The whole path is then the key of an object.
    let is_in_host = head.iter().any(|line| line.starts_with("host: backups."));
    let old;
    let (status, body) = if is_in_host && request.starts_with("GET /?") {
        let prefix = request.split("&prefix=").nth(1).and_then(|rest| rest.split(['&', ' ']).next());
        let key = format!("{}{OLD_OBJECT}", prefix.unwrap_or_default());
        old = format!(
            r#"<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/"><Contents><Key>{key}</Key></Contents></ListBucketResult>"#
        );
        (200, old.as_str())
    } else if is_in_host && request.starts_with("GET ") {
        (404, "<Error><Code>NoSuchKey</Code></Error>")
    } else if has_key("id") || (has_key("writer") && request.starts_with("PUT ")) {
        (200, "<ListBucketResult xmlns='http://doc.s3.amazonaws.com/2006-03-01'></ListBucketResult>")
    } else {
        (403, "<Error><Code>AccessDenied</Code></Error>")
    };
    let headers = format!("etag: \"1\"\r\nconnection: close\r\ncontent-length: {}", body.len());
    write!(reader.get_mut(), "HTTP/1.1 {status} \r\n{headers}\r\n\r\n{body}")?;
    Ok(request)
}

/// Starts a mock of S3. Returns the URL of a bucket, and the requests that arrive.
fn mock_s3(address: Ipv4Addr) -> (String, Receiver<String>) {
    let listener = TcpListener::bind((address, 0)).unwrap();
    let url = format!("http://{}/backups", listener.local_addr().unwrap());
    let (sender, requests) = mpsc::channel();
    std::thread::spawn(move || {
        listener
            .incoming()
            .filter_map(|stream| serve_s3(&stream.ok()?).ok())
            .try_for_each(|line| sender.send(line))
    });
    (url, requests)
}

#[test]
fn upload_settings_are_replaced_only_by_ones_that_work() {
    let server = server("m1");
    let client = Machine::agent("m2", &["-retry-join", &server.address.to_string()]).started();
    formed(&[&server, &client], 2);
    let (url, requests) = mock_s3(loopback());
    let recipients = server.home().join("key.pub");
    let schedule = |id: &str, url: &str| {
        format!(
            "AWS_ACCESS_KEY_ID={id} AWS_SECRET_ACCESS_KEY={SECRET} corediscover snapshot schedule --recipients-file {} --upload {url}",
            recipients.display()
        )
    };
    run(&server, 0, &schedule("id", &url));
    let working = report(&server)["Settings"].clone();
    let closed = format!("http://{}:8333/backups", loopback());
    for (machine, script, cause) in [
        (&server, schedule("wrong", &url), "AccessDenied"),
        (&client, schedule("wrong", &url) + " --keep 3", "AccessDenied"),
        (&client, schedule("writer", &url), "--keep-all-uploads"),
        (&server, schedule("id", &closed), "Connection refused"),
    ] {
        let failure = run(machine, 1, &script);
        assert!(failure.contains("nothing was changed") && failure.contains(cause), "{failure}");
        assert!(!failure.contains(SECRET) && !failure.contains("X-Amz"), "{failure}");
        assert_eq!(report(&server)["Settings"], working);
    }

    run(&client, 0, &schedule("id", &format!("{url}/moved")));
    let is_cleanup =
        |line: String| line.starts_with("DELETE /backups/moved/") && line.contains("/access-test-");
    assert!(requests.try_iter().any(is_cleanup));
    run(&client, 0, &(schedule("writer", &url) + " --keep-all-uploads"));
    assert_eq!(report(&server)["Settings"]["Upload"]["AccessKeyID"], "writer");
}

#[test]
fn bucket_in_the_host_name_is_listed_and_pruned() {
    let server = server("m1");
    let (url, requests) = mock_s3(Ipv4Addr::LOCALHOST);
    let url = url.replace("/backups", "/nightly").replace("127.0.0.1", "backups.localhost");
    let schedule = "corediscover snapshot schedule --credentials-file s3.env --recipients-file key.pub --keep 1 --keep-daily 0";
    run(&server, 0, &format!("{schedule} --upload {url}"));
    eventually(TIMEOUT, "the outdated object is deleted", || {
        requests.try_iter().find(|line| line.starts_with("DELETE /nightly/") && line.contains(OLD_OBJECT))
    });
    let refusal = run(&server, 1, &format!("{schedule} --upload {}", url.replace("/nightly", "")));
    assert!(refusal.contains("https://BUCKET.HOST/PREFIX"), "{refusal}");
}

#[test]
fn restricted_and_unsupported_keys_are_skipped_with_a_note() {
    let server = server("m1");
    let unusable = r#"ssh-keygen -q -t ed25519 -N '' -f ci; ssh-keygen -q -t ecdsa -N '' -f ec; ssh-keygen -q -t rsa -b 1024 -N '' -f weak
        { echo "command=\"deploy --token hidden\",no-pty $(cat ci.pub)"; echo "cert-authority $(cat ci.pub)"; cat ec.pub weak.pub
          echo sk-ssh-ed25519@openssh.com AAAAGnNrLXNzaC1lZDI1NTE5QG9wZW5zc2guY29t; } >authorized_keys"#;
    run(&server, 0, unusable);
    let schedule = format!(
        "corediscover snapshot schedule --off --upload http://{}:8333/b --credentials-file s3.env --recipients-file authorized_keys",
        loopback()
    );
    assert!(run(&server, 1, &schedule).contains("has no usable key"));
    assert!(report(&server)["Settings"]["Upload"].is_null());

    let notes = run(&server, 0, &format!("cat key.pub >>authorized_keys; {schedule}"));
    assert_eq!(notes.matches("is skipped").count(), 5, "{notes}");
    assert!(notes.contains("line 1 is skipped, because the option `command`") && !notes.contains("hidden"));
    let key = run(&server, 0, "cut -d ' ' -f 1,2 key.pub");
    assert_eq!(report(&server)["Settings"]["Upload"]["Recipients"], json!([key.trim()]));
    let damaged = format!("head -c 40 key.pub >>authorized_keys; {schedule}");
    assert!(run(&server, 1, &damaged).contains("the key is damaged"));
}

#[test]
fn encrypted_snapshots_open_with_each_kind_of_key_and_with_age() {
    let server = server("m1");
    run(
        &server,
        0,
        "ssh-keygen -q -t rsa -b 2048 -N '' -f rsa && age-keygen -o age && age-keygen -o other && corediscover snapshot save plain",
    );
    let recipients =
        parse_recipients(&run(&server, 0, "cat key.pub rsa.pub; age-keygen -y age")).unwrap().keys;
    write(
        server.home().join("sealed"),
        encrypt(&recipients, &fs::read(server.home().join("plain")).unwrap()).unwrap(),
    );
    for key in ["key", "rsa", "age"] {
        run(
            &server,
            0,
            &format!(
                "age -d -i {key} sealed | cmp - plain && corediscover snapshot restore --decrypt-with {key} sealed"
            ),
        );
    }
    assert!(
        run(&server, 1, "corediscover snapshot restore --decrypt-with other sealed")
            .contains("other is not a recipient")
    );
    let cut = "head -c -1 sealed >cut; corediscover snapshot restore --decrypt-with key cut";
    assert!(run(&server, 1, cut).contains("truncated or damaged"));
}

/// Starts an S3 server with the bucket `backups`, which anybody can read, and returns the bucket's URL.
fn seaweedfs(machine: &Machine) -> (Running, String) {
    let identities = json!({"identities": [
        {"name": "anonymous", "actions": ["Read", "List"]},
        {"name": "cluster", "credentials": [{"accessKey": "id", "secretKey": SECRET}], "actions": ["Read", "List", "Write"]},
    ]});
    write(machine.home().join("s3.json"), identities.to_string());
    let (program, address) = (concat!(env!("CARGO_MANIFEST_DIR"), "/target/clients/bin/weed"), loopback());
    let mut command = bare_command(program);
    command.current_dir(machine.home()).stdout(Stdio::null()).stderr(Stdio::null());
    command.args([
        "server",
        "-dir=.",
        "-s3",
        "-s3.config=s3.json",
        "-master.telemetry=false",
        "-master.volumeSizeLimitMB=16",
        "-volume.max=32",
    ]);
    let server =
        Running::start("SeaweedFS", command.args([format!("-ip={address}"), format!("-ip.bind={address}")]));
    let url = format!("http://{address}:8333/backups");
    let create = format!("curl -s -X POST http://{address}:8888/buckets/backups/; curl -fs {url}");
    eventually(TIMEOUT, "the bucket exists", || (machine.types(&create).0 == 0).then_some(()));
    (server, url)
}

#[test]
fn uploads_are_encrypted_pruned_and_restorable() {
    let (server, copy) = (server("m1"), server("m2"));
    let (_storage, url) = seaweedfs(&server);
    let schedule = format!(
        "corediscover snapshot schedule --keep 2 --keep-daily 0 --upload {url}/prod --recipients-file key.pub"
    );
    let wrong = run(&server, 1, &format!("AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=wrong {schedule}"));
    assert!(wrong.contains("SignatureDoesNotMatch"), "{wrong}");
    for counter in 1..=4 {
        run(
            &server,
            0,
            &format!("corediscover kv put counter {counter} && {schedule} --credentials-file s3.env"),
        );
    }
    let objects = || run(&server, 0, &format!("curl -fsS {url}")).matches(".snap.age</Key>").count();
    assert_eq!(objects(), 2);

    let (newest, key) = (files(&report(&server)["Bucket"]).pop().unwrap(), server.home().join("key"));
    assert!(
        run(&copy, 1, &format!("curl -fsSo sealed {newest}; corediscover snapshot restore sealed"))
            .contains("is encrypted")
    );
    run(&copy, 0, &format!("corediscover snapshot restore --decrypt-with {} sealed", key.display()));
    assert_eq!(run(&copy, 0, "corediscover kv get counter"), "4\n");
    run(&copy, 0, "corediscover snapshot schedule --keep 1");
    assert_eq!(objects(), 3, "the restored cluster uploads too, and leaves the snapshots of the original");
}
