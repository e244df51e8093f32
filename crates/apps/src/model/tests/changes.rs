//! The differences that a plan shows.

use std::path::Path;

use serde_json::{Value, json};

use crate::model::changes::{of_contents, of_units};
use crate::model::compose::Project;
use crate::model::translate::{Inputs, translate};
use crate::model::unit::Description;

fn changes(old: Value, new: Value) -> Vec<String> {
    let [old, new] = [old, new].map(|model| {
        let project = Project::new(Path::new("/project"), model, &Value::Null).unwrap();
        translate(&project, &Inputs::default()).unwrap().services.remove("web").unwrap()
    });
    let units = of_units(&Description::parse(&old.text), &Description::parse(&new.text));
    [units, of_contents(&old.contents, &new.contents)].concat()
}

#[test]
fn changes_have_names_and_never_values() {
    let version = |image: &str, environment: Value, secret: &str, route: Value| {
        let web = json!({
            "image": image, "environment": environment, "command": [secret], "configs": [{"source": "key"}], "x-routes": [route],
        });
        json!({"name": "shop", "services": {"web": web}, "configs": {"key": {"content": secret}}})
    };
    let old = version("web:1", json!({"SAME": "1", "PASSWORD": "old", "GONE": "1"}), "old", json!("a.test"));
    let route = json!({"route": "a.test", "timeout": "5m"});
    let new = version("web:2", json!({"SAME": "1", "PASSWORD": "new", "ADDED": "1"}), "new", route);
    assert_eq!(changes(old.clone(), old.clone()), [""; 0]);
    assert_eq!(
        changes(old, new),
        [
            "image web:1 -> web:2",
            "routes and ports +a.test/ timeout=300s",
            "variables +ADDED, -GONE, PASSWORD",
            "files /key",
            "settings Cmd"
        ]
    );
}
