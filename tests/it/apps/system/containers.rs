//! Creates containers as a machine does, and compares them with those of Compose.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use corediscover_apps::model::compose::{Project, unescaped};
use corediscover_apps::model::image::Image;
use corediscover_apps::model::local::{Circumstances, DATA_DIRECTORY};
use corediscover_apps::model::translate::{Inputs, Translated, translate};
use corediscover_apps::model::unit::Description;
use corediscover_apps::workstation::read_local;
use corediscover_catalog::network::DOCKER_LABEL;
use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::schedule::attachments::DIRECTORY;
use corediscover_registration::application::LABEL;
use serde_json::{Value, json};

use super::Workstation;
use crate::apps::repository;
use crate::support::docker::{docker, image, unique_name};
use crate::support::{bare_command, compose, corediscover, decode_output};

/// A shell, systemd, an environment file or Compose's own output would each change a part of this value.
const AWKWARD: &str = " marker a  b 'c' \"d\" $HOME ${X} $$ %n %i %% /%n/ \\ \\n `id` ; #\n\tgrüße 日本\r\n";

/// A project with a unique name. Its containers, networks, volumes and files are removed when the test ends.
struct Application {
    workstation: Workstation,
    name: String,
    units: Vec<String>,
    networks: BTreeSet<String>,
}

impl Application {
    fn new(compose_file: &str) -> Self {
        let (workstation, name) = (Workstation::with_compose(compose_file), unique_name("app"));
        Self { workstation, name, units: Vec::new(), networks: BTreeSet::new() }
    }

    fn compose_command(&self, arguments: &[&str]) -> Command {
        let mut command = self.workstation.isolate(bare_command(compose::program().to_str().unwrap()));
        command.envs([("COMPOSE_PROJECT_NAME", self.name.as_str()), ("IMAGE", image()), ("TOKEN", "token")]);
        command.args(["--profile", "extra"]).args(arguments);
        command
    }

    #[track_caller]
    fn compose(&self, arguments: &[&str]) -> String {
        let (status, output, errors) = decode_output(&self.compose_command(arguments).output().unwrap());
        assert_eq!(status, 0, "{errors}");
        output
    }

    fn translate(&self) -> BTreeMap<String, Translated> {
        let model = serde_json::from_str(&unescaped(&self.compose(&["config", "--format=json"]))).unwrap();
        let yaml = serde_saphyr::from_str(&unescaped(&self.compose(&["config"]))).unwrap();
        let project = Project::new(&self.workstation.project(), model, &yaml).unwrap();
        let circumstances =
            Circumstances { choices: &BTreeMap::new(), earlier: &[], adopted: &BTreeMap::new(), own_user: 0 };
        let image = Image { reference: image().to_owned(), ..Image::unresolved(image()) };
        let inputs = Inputs {
            domain: "consul".to_owned(),
            local: read_local(&project, circumstances),
            variables: [("TOKEN".to_owned(), "token".to_owned())].into(),
            images: project.services.keys().map(|name| (name.to_owned(), image.clone())).collect(),
            ..Inputs::default()
        };
        translate(&project, &inputs).unwrap().services
    }

    /// Does the work of the executor and of the network's daemon. Returns the name of the container, or the error.
    fn create(&mut self, service: &str, translated: &Translated) -> Result<String, String> {
        let name = UnitName { application: &self.name, service, instance: "1" };
        self.units.push(name.unit());
        for (relative, file) in &translated.attachments.files {
            let path = Path::new(DIRECTORY).join(name.unit()).join(relative);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, &file.content.0).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(file.mode)).unwrap();
        }
        for network in Description::parse(&translated.text).networks.into_keys() {
            if self.networks.insert(network.clone()) {
                docker(&["network", "create", "--label", &format!("{DOCKER_LABEL}={network}"), &network]);
            }
        }
        let output = corediscover().args(["app", "create-container", &name.unit()]).output().unwrap();
        if output.status.success() { Ok(name.container()) } else { Err(decode_output(&output).2) }
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        // The test may have failed before it created any of these.
        for unit in &self.units {
            drop(corediscover().args(["app", "remove-container", unit]).output());
            drop(fs::remove_dir_all(Path::new(DIRECTORY).join(unit)));
        }
        drop(fs::remove_dir_all(Path::new(DATA_DIRECTORY).join(&self.name)));
        self.networks.insert(format!("{}_fixed", self.name));
        drop(bare_command("docker").args(["network", "rm"]).args(&self.networks).output());
        drop(self.compose_command(&["down", "--volumes"]).output());
        let volumes = docker(&["volume", "ls", "--quiet", "--filter", &format!("name=^{}_", self.name)]);
        drop(bare_command("docker").args(["volume", "rm"]).args(volumes.lines()).output());
    }
}

fn entries(value: &Value) -> impl Iterator<Item = (&str, &Value)> {
    value.as_object().into_iter().flatten().map(|(key, value)| (key.as_str(), value))
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn texts(value: &Value) -> Vec<String> {
    items(value).map(|item| item.as_str().unwrap().to_owned()).collect()
}

fn inspect(container: &str) -> Value {
    serde_json::from_str(&docker(&["container", "inspect", "--format={{json .}}", container])).unwrap()
}

/// All settings of a container, in a form in which equal behaviour gives equal values.
fn settings(container: &Value) -> BTreeMap<String, Value> {
    let mut settings = BTreeMap::new();
    for (key, value) in entries(&container["Config"]).chain(entries(&container["HostConfig"])) {
        let mut value = value.clone();
        match (key, &mut value) {
            // Compose builds these lists from maps, in a random order.
            ("Env" | "Ulimits" | "ExtraHosts", Value::Array(list)) => list.sort_by_key(Value::to_string),
            ("Labels", Value::Object(labels)) => {
                labels.retain(|name, _| name != LABEL && !name.starts_with("com.docker.compose."));
            }
            // Some releases of Compose omit the default protocol.
            ("ExposedPorts", Value::Object(ports)) => {
                *ports = ports.keys().map(|port| (port.replace("/tcp", ""), json!({}))).collect();
            }
            // Newer releases of Compose add a prefix, which Docker does not need.
            ("CapAdd" | "CapDrop", names) => {
                *names = texts(names).iter().map(|name| name.trim_start_matches("CAP_")).collect();
            }
            // The default is the start of the container's id.
            ("Hostname", Value::String(name)) if name.len() == 12 => name.clear(),
            ("NetworkMode", Value::String(mode)) if mode.starts_with("container:") => mode.truncate(10),
            // Docker has two syntaxes for mounts, so the resulting mounts are compared below.
            ("Mounts", Value::Array(mounts)) => mounts.retain(|mount| mount["Type"] == "tmpfs"),
            ("Binds" | "Volumes", _) => continue,
            _ => {}
        }
        let empty_differs = ["Entrypoint", "MaskedPaths", "ReadonlyPaths"].contains(&key);
        if !value.is_null() && (empty_differs || (value != json!([]) && value != json!({}))) {
            settings.insert(key.to_owned(), value);
        }
    }
    for (network, endpoint) in entries(&container["NetworkSettings"]["Networks"]) {
        if network.ends_with("_fixed") {
            settings.insert("fixed addresses".to_owned(), endpoint["IPAMConfig"].clone());
        }
    }
    for mount in items(&container["Mounts"]) {
        let (mut mount, target) = (mount.clone(), mount["Destination"].as_str().unwrap());
        let options = mount.as_object_mut().unwrap().remove("Mode").unwrap();
        mount["NoCopy"] = (options.as_str().unwrap().contains("nocopy")
            || items(&container["HostConfig"]["Mounts"])
                .any(|other| other["Target"] == target && other["VolumeOptions"]["NoCopy"] == true))
        .into();
        // Files that travel and anonymous volumes have other sources by design.
        if target.starts_with("/moved/") {
            (mount["Source"], mount["Name"]) = (Value::Null, Value::Null);
        }
        settings.insert(format!("mount {target}"), mount);
    }
    settings
}

/// Changes the settings of Compose's container to those that ours is meant to have.
fn apply_intended_differences(
    project: &str,
    service: &str,
    networks: &[String],
    settings: &mut BTreeMap<String, Value>,
) {
    // systemd restarts the container and attaches to it, and the names of links are in the cluster's DNS.
    settings.insert("RestartPolicy".to_owned(), json!({"Name": "", "MaximumRetryCount": 0}));
    for key in ["AttachStdin", "AttachStdout", "AttachStderr"] {
        settings.insert(key.to_owned(), false.into());
    }
    settings.remove("Links");
    // Docker's default driver would fill the disk.
    if settings["LogConfig"] == json!({"Type": "json-file", "Config": {}}) {
        settings.insert(
            "LogConfig".to_owned(),
            json!({"Type": "json-file", "Config": {"max-size": "20m", "max-file": "5"}}),
        );
    }
    // The container gets the same mounts directly, so that it does not depend on the other container.
    settings.remove("VolumesFrom");
    // The cluster's resolver has the names of the services, under one domain for each network.
    let list = |key: &str| settings.get(key).map_or_default(texts);
    let (servers, domains, options) = (list("Dns"), list("DnsSearch"), list("DnsOptions"));
    if !networks.is_empty() {
        let own = networks.iter().map(|network| format!("{network}.app.consul"));
        settings.insert("DnsSearch".to_owned(), own.chain(domains).collect());
        settings.insert("DnsOptions".to_owned(), json!([options, vec!["ndots:1".to_owned()]].concat()));
        if !servers.is_empty() {
            settings.insert("Dns".to_owned(), json!([vec!["169.254.53.1".to_owned()], servers].concat()));
        }
    }
    // Programs such as RabbitMQ name their data after the host, so a pinned replica keeps its name.
    if ["storage", "fixed"].contains(&service) {
        settings.insert("Hostname".to_owned(), format!("{project}-{service}-1").into());
    }
    // The exit status decides about a scheduled run, so the image's healthcheck is turned off.
    if service == "nightly" {
        settings.insert("Healthcheck".to_owned(), json!({"Test": ["NONE"]}));
    }
    // The proxy opens this port on every machine.
    if service == "proxied" {
        settings.remove("PortBindings").unwrap();
    }
}

#[test]
fn containers_have_the_same_settings_as_those_of_compose() {
    let fixture = fs::read_to_string(repository().join("tests/fixtures/apps-1/keys.yaml")).unwrap();
    let mut application = Application::new(&fixture);
    application.workstation.write("included.yaml", "volumes: {included: {}}");
    application.workstation.write("service.env", "FROM_FILE=1\n");
    application.workstation.write("conf/app.conf", "setting\n");
    let services = application.translate();
    application.compose(&["create"]);
    let containers = application.compose(&["ps", "--all", "--quiet"]);
    let theirs: Vec<Value> = containers.lines().map(inspect).collect();
    assert_eq!(theirs.len(), services.len());
    // Our networks and volumes have the same names.
    application.compose(&["down", "--volumes"]);

    let mut differences = Vec::new();
    for (service, translated) in &services {
        let mut ours = settings(&inspect(&application.create(service, translated).expect(service)));
        // Compose copies the secrets and configs that are not files into the container.
        ours.retain(|key, _| !key.starts_with("mount /copied/"));
        let is_same = |other: &&Value| other["Config"]["Labels"]["com.docker.compose.service"] == **service;
        let mut wanted = settings(theirs.iter().find(is_same).unwrap());
        let networks: Vec<String> = Description::parse(&translated.text).networks.into_keys().collect();
        apply_intended_differences(&application.name, service, &networks, &mut wanted);
        for key in ours.keys().chain(wanted.keys()).collect::<BTreeSet<_>>() {
            let (ours, wanted) = (json!(ours.get(key)), json!(wanted.get(key)));
            if ours != wanted {
                differences.push(format!("{service}: {key} is {ours}, but Compose has {wanted}"));
            }
        }
    }
    assert!(differences.is_empty(), "\n{}", differences.join("\n"));
}

#[test]
fn awkward_values_reach_the_container_unchanged_and_stay_out_of_the_unit() {
    let written = AWKWARD.replace('$', "$$");
    let script = r#"printf '<%s>' "$$1" "$$VALUE"; busybox cat /run/secrets/file /inline; echo end"#;
    let file = json!({
        "services": {"values": {
            "image": "${IMAGE}", "network_mode": "none", "command": ["/bin/sh", "-c", script, "sh", written],
            "environment": {"VALUE": written}, "labels": {"value": written},
            "secrets": ["file"], "configs": ["inline"],
        }},
        "secrets": {"file": {"file": "secret.txt"}},
        "configs": {"inline": {"content": written}},
    });
    let mut application = Application::new(&file.to_string());
    application.workstation.write("secret.txt", AWKWARD);
    let translated = &application.translate()["values"];
    assert!(!translated.text.contains("marker"), "{}", translated.text);

    let container = application.create("values", translated).unwrap();
    assert_eq!(inspect(&container)["Config"]["Labels"]["value"], AWKWARD);
    let output = docker(&["start", "--attach", &container]);
    assert_eq!(output, format!("<{AWKWARD}><{AWKWARD}>{AWKWARD}{AWKWARD}end"));
}

#[test]
fn new_data_belongs_to_the_user_of_the_container() {
    let mut application = Application::new(
        "services:
          web:
            image: ${IMAGE}
            network_mode: none
            user: '1234:56'
            command: [/bin/sh, -c, 'echo a > /data/a && busybox stat -c %u:%g:%a /acme.json']
            volumes: ['./data:/data', './acme.json:/acme.json']",
    );
    application.workstation.write("acme.json", "");
    let file = application.workstation.project().join("acme.json");
    fs::set_permissions(file, fs::Permissions::from_mode(0o600)).unwrap();
    let container = application.create("web", &application.translate()["web"]).unwrap();
    assert_eq!(docker(&["start", "--attach", &container]), "1234:56:600");
}

#[test]
fn a_missing_external_volume_is_not_replaced_by_an_empty_one() {
    let mut application = Application::new(
        "services: {web: {image: '${IMAGE}', command: [sh], network_mode: none, x-pinned: false, volumes: ['nas:/data']}}\n\
         volumes: {nas: {external: true, name: '${COMPOSE_PROJECT_NAME}_nas'}}",
    );
    let (translated, volume) = (&application.translate()["web"], format!("{}_nas", application.name));
    let error = application.create("web", translated).unwrap_err();
    assert!(error.contains(&format!("{volume} must exist on this machine")), "{error}");
    docker(&["volume", "create", &volume]);
    application.create("web", translated).unwrap();
}
