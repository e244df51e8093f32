//! The match between Compose's containers and a project.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::{Value, json};

use super::local::mounting;
use crate::model::adoption::{Adoption, ComposeContainer, ComposeMount};
use crate::model::compose::Project;
use crate::model::local::{Circumstances, Tree, decide, mounted_paths};
use crate::model::translate::{Inputs, translate};
use crate::model::unit::Description;

fn project(services: Value) -> Project {
    let model = json!({"name": "blog", "services": services, "volumes": {"data": {"name": "blog_data"}}});
    Project::new(Path::new("/project"), model, &Value::Null).unwrap()
}

/// Each mount is `SOURCE:TARGET`.
fn container(service: &str, mounts: &[&str]) -> ComposeContainer {
    let mount = |text: &&str| {
        let (source, target) = text.split_once(':').unwrap();
        let (source, is_path) = (Some(source.to_owned()), source.starts_with('/'));
        let (path, volume) = if is_path { (source, None) } else { (None, source) };
        ComposeMount { target: target.to_owned(), path, volume, is_writable: true, names: None }
    };
    ComposeContainer {
        name: format!("blog-{service}-1"),
        service: service.to_owned(),
        is_running: true,
        host_name: "0a1b2c3d4e5f".to_owned(),
        mounts: mounts.iter().map(mount).collect(),
        networks: ["blog_default".to_owned()].into(),
        ..ComposeContainer::default()
    }
}

fn adoption(containers: Vec<ComposeContainer>) -> Adoption {
    Adoption { node: "host-1".to_owned(), containers, has_enabled_proxy: false }
}

fn deploy_web(project: &Project, adoption: &Adoption, earlier: Vec<Description>) -> String {
    let trees = mounted_paths(project).into_iter().map(|path| (path, Tree::default())).collect();
    let (choices, adopted) = (&BTreeMap::new(), &adoption.paths(project));
    let local = decide(project, &trees, Circumstances { choices, earlier: &earlier, adopted, own_user: 0 });
    let mut image = crate::model::image::Image::unresolved("a");
    image.volumes.insert("/cache".to_owned());
    let inputs = Inputs {
        local,
        earlier,
        images: [("web".to_owned(), image)].into(),
        adopted_volumes: adoption.anonymous_volumes(project),
        adopted_networks: adoption.networks(),
        adopted_host_names: adoption.host_names(),
        ..Inputs::default()
    };
    translate(project, &inputs).unwrap().services.remove("web").unwrap().text
}

#[test]
fn directories_anonymous_volumes_and_the_host_name_stay_through_later_deployments() {
    let (mut web, anonymous) = (mounting(&["uploads"]), "f".repeat(64));
    web["networks"] = json!({"default": null});
    let project = project(json!({"web": web}));
    let found =
        adoption(vec![container("web", &["/srv/blog/uploads:/uploads", &format!("{anonymous}:/cache")])]);
    assert_eq!(found.problems(&project), []);

    let text = deploy_web(&project, &found, Vec::new());
    let adopted = Description::parse(&text);
    assert_eq!(
        adopted.mounts.iter().map(|mount| &mount.source).collect::<Vec<_>>(),
        ["/srv/blog/uploads", &anonymous]
    );
    assert_eq!(adopted.networks.keys().collect::<Vec<_>>(), ["blog_default-cluster"]);
    assert_eq!(adopted.remembered.host_names["web"], "0a1b2c3d4e5f");
    assert_eq!(deploy_web(&project, &Adoption::default(), vec![adopted]), text);
}

#[test]
fn a_project_that_would_not_continue_on_the_same_data_is_refused() {
    let project = project(json!({"db": super::database("db"), "web": mounting(&["uploads"])}));
    for (container, reason) in [
        (container("db", &["old_data:/data"]), "mounts something else there"),
        (container("db", &["blog_data:/data", "/srv/dumps:/dumps"]), "mounts something else there"),
        (container("web", &["/tmp/blog/uploads:/uploads"]), "cannot hold the data"),
        (container("worker", &[]), "this project has no such service"),
    ] {
        let problems = adoption(vec![container]).problems(&project);
        assert!(matches!(&problems[..], [problem] if problem.reason.contains(reason)), "{problems:?}");
    }
}

#[test]
fn a_path_with_another_name_on_the_server_is_noted() {
    let project = project(json!({"web": mounting(&["uploads"])}));
    let notes = |mount| adoption(vec![container("web", &[mount])]).renamed_paths(&project);
    assert!(notes("/srv/blog/uploads:/uploads").is_empty());
    assert!(
        notes("/srv/blog/media:/uploads")
            .first()
            .unwrap()
            .starts_with("./uploads stands for /srv/blog/media on host-1")
    );
}

#[test]
fn each_container_stops_before_its_dependencies() {
    let project = project(
        json!({"db": {}, "api": {"depends_on": {"db": {}}}, "web": {"depends_on": {"api": {}}}, "cron": {}}),
    );
    let found = adoption(["api", "cron", "db", "web"].map(|service| container(service, &[])).into());
    assert_eq!(
        found.stop_order(&project),
        [vec!["blog-cron-1", "blog-web-1"], vec!["blog-api-1"], vec!["blog-db-1"]]
    );
}
