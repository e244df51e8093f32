//! The plans and the refusals of `deploy --dry-run`.

use serde_json::{Value, json};

use super::Workstation;

#[track_caller]
fn plan(workstation: &Workstation, flags: &[&str]) -> Value {
    let (status, output, errors) = workstation.dry_run(&[&["--json"], flags].concat());
    assert_eq!(status, 0, "{errors}");
    serde_json::from_str(&output).unwrap()
}

#[test]
fn the_plan_is_a_table_or_json_and_notes_go_to_standard_error() {
    let workstation = Workstation::with_compose(
        "services:
          web: {image: 'web:1', x-routes: [shop.example.com], deploy: {replicas: 3, labels: {a: b}}}
          migrate: {image: 'web:1', x-job: true}",
    );
    let (status, output, errors) = workstation.dry_run(&[]);
    assert_eq!(status, 0, "{errors}");
    let rows: Vec<String> =
        output.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    assert_eq!(rows[1..], ["migrate run 1 web:1 - -", "web create 3 web:1 - http://shop.example.com/"]);
    assert!(errors.contains("services.web.deploy.labels has no effect"), "{errors}");
    assert!(errors.contains("no cluster is known"), "{errors}");

    let rows = json!([
        {
            "service": "migrate", "action": "run", "replicas": 1, "image": "web:1", "pinned_to": [],
            "pinned": false, "endpoints": [],
        },
        {
            "service": "web", "action": "create", "replicas": 3, "image": "web:1", "pinned_to": [],
            "pinned": false, "endpoints": ["http://shop.example.com/"],
        },
    ]);
    assert_eq!(plan(&workstation, &[]), json!({"application": "shop", "outcome": "planned", "plan": rows}));
}

#[test]
fn the_flags_of_compose_select_the_project() {
    let workstation = Workstation::with_compose("services: {unused: {image: unused}}");
    workstation.write(
        "base.yaml",
        "services:
          web: {image: 'web:${TAG}', secrets: [token]}
          debug: {image: debug, profiles: [debug]}
          other: {image: other, profiles: [other]}\nsecrets: {token: {environment: TOKEN}}",
    );
    workstation.write("large.yaml", "services: {web: {scale: 4}}");
    workstation.write("live.env", "TAG=7\nTOKEN=hunter2\n");
    let flags = "-f base.yaml -f large.yaml -p live --env-file live.env --profile debug";
    let plan = plan(&workstation, &flags.split(' ').collect::<Vec<_>>());
    assert_eq!(plan["application"], "live");
    let rows = plan["plan"].as_array().unwrap().iter();
    let rows: Value = rows.map(|row| json!([row["service"], row["image"], row["replicas"]])).collect();
    assert_eq!(rows, json!([["debug", "debug", 1], ["web", "web:7", 4]]));
    workstation.assert_refused(&["-f", "base.yaml"], &["secrets.token.environment", "TOKEN is not set"]);
}

#[test]
fn each_refused_key_is_reported_with_its_service_and_a_fix() {
    let workstation = Workstation::with_compose(
        "services:
          db: {image: db, mac_address: '02:00:00:00:00:01'}
          web: {image: web, external_links: [other]}",
    );
    let parts = [
        "services.db.mac_address: ",
        "hint: move the key into",
        "services.web.external_links: ",
        "hint: put both services into an external network",
        "2 problems",
    ];
    workstation.assert_refused(&[], &parts);
}

#[test]
fn files_over_the_limit_are_refused_without_being_read() {
    let workstation = Workstation::with_compose("services: {web: {image: web, volumes: ['./big:/big:ro']}}");
    workstation.write("big/first", &"x".repeat(2 << 20));
    assert_eq!(plan(&workstation, &[])["outcome"], "planned");
    // The file is sparse, and no machine could read it into memory.
    std::fs::File::create(workstation.project().join("big/second")).unwrap().set_len(1 << 40).unwrap();
    workstation.assert_refused(
        &[],
        &["services.web.volumes: ", "./big has 1", "256", "hint: copy it into the image"],
    );
}

#[test]
fn names_are_limited_only_by_dns_and_systemd() {
    let service = |length: usize| format!("services: {{{}: {{image: web}}}}", "n".repeat(length));
    let workstation = Workstation::with_compose(&service(63));
    assert_eq!(plan(&workstation, &["-p", &"p".repeat(90)])["outcome"], "planned");
    workstation.assert_refused(&["-p", &"p".repeat(91)], &["cannot be the name of an application", "use -p"]);
    workstation.write("compose.yaml", &service(64));
    workstation.assert_refused(&[], &["cannot be a DNS name", "hint: rename"]);
}

#[test]
fn two_services_cannot_publish_one_port() {
    let workstation = Workstation::with_compose(
        "services: {api: {image: api, ports: ['8080:80']}, web: {image: web, ports: ['8080:81']}}",
    );
    let reason = "services.web.ports: the service api of shop already has port 8080/tcp";
    workstation.assert_refused(&[], &[reason, "hint: choose another port"]);
}

#[test]
fn a_writable_directory_needs_a_choice_unless_its_files_have_their_own_mounts() {
    let workstation = Workstation::with_compose(
        "services: {web: {image: web, volumes: ['./state:/state', './state/web.conf:/etc/web.conf']}}",
    );
    workstation.write("state/web.conf", "setting");
    let (status, _, errors) = workstation.dry_run(&[]);
    assert_eq!(status, 0, "{errors}");
    assert!(errors.contains("./state starts empty"), "{errors}");
    assert!(errors.contains("./state/web.conf is sent"), "{errors}");

    workstation.write("state/other", "data");
    workstation.assert_refused(&[], &["./state has content", "--files ./state", "--data ./state"]);
    assert_eq!(plan(&workstation, &["--data", "./state"])["outcome"], "planned");
}

#[test]
fn a_file_that_dot_env_selects_keeps_its_own_directory_and_the_variables() {
    let workstation = Workstation::with_compose("services: {unused: {image: unused}}");
    workstation.write(".env", "COMPOSE_FILE=deploy/compose.yaml\nDOMAIN=live.test\nTOKEN=hunter2\n");
    workstation.write(
        "deploy/compose.yaml",
        "services:
          web:
            image: web
            env_file: web.env
            secrets: [token]
            volumes: ['../web.conf:/web.conf:ro']
            x-routes: ['${DOMAIN:-default.test}']\nsecrets: {token: {environment: TOKEN}}",
    );
    workstation.write("deploy/web.env", "A=1");
    workstation.write("web.conf", "setting");
    let (status, output, errors) = workstation.dry_run(&[]);
    assert_eq!(status, 0, "{errors}");
    assert!(output.contains("http://live.test/"), "{output}");
    assert!(errors.contains("../web.conf is read on this computer"), "{errors}");
}

#[test]
fn a_missing_source_is_refused_without_create_host_path() {
    let mount = "type: bind, source: ./conf, target: /conf, read_only: true, bind: {create_host_path: false}";
    let workstation =
        Workstation::with_compose(&format!("services: {{web: {{image: web, volumes: [{{{mount}}}]}}}}"));
    workstation.assert_refused(&[], &["services.web.volumes: ./conf does not exist", "hint: create it"]);

    workstation.write("compose.yaml", "services: {web: {image: web, volumes: ['./conf:/conf:ro']}}");
    assert_eq!(plan(&workstation, &[])["outcome"], "planned");
}
