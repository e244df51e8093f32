//! The description of an image on a machine.

use std::collections::{BTreeMap, BTreeSet};

use ring::digest::{SHA256, digest};
use serde::Deserialize;
use serde_json::{Value, json};

/// The output of `docker image inspect`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Inspection {
    pub id: Option<String>,
    pub repo_digests: Option<Vec<String>>,
    /// Only containerd's image store has it.
    pub descriptor: Option<Value>,
    pub architecture: Option<String>,
    #[serde(rename = "RootFS")]
    pub root_fs: RootFs,
    pub config: Option<ImageConfig>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RootFs {
    pub layers: Option<Vec<String>>,
}

/// Only the keys of `volumes` are read. The other values go into a digest, exactly as Docker has printed them.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ImageConfig {
    cmd: Value,
    entrypoint: Value,
    env: Value,
    exposed_ports: Value,
    healthcheck: Value,
    labels: Value,
    shell: Value,
    stop_signal: Value,
    user: Value,
    volumes: Option<BTreeMap<String, Value>>,
    working_dir: Value,
}

impl Inspection {
    /// The paths of the `VOLUME` instructions.
    pub fn volumes(&self) -> BTreeSet<String> {
        self.config.iter().flat_map(|config| &config.volumes).flat_map(BTreeMap::keys).cloned().collect()
    }

    /// A digest that is equal for equal images. The id of an image differs between Docker's two image stores, and includes the time of the build.
    pub fn content(&self) -> String {
        let ImageConfig {
            cmd,
            entrypoint,
            env,
            exposed_ports,
            healthcheck,
            labels,
            shell,
            stop_signal,
            user,
            volumes,
            working_dir,
        } = self.config.clone().unwrap_or_default();
        let parts = [
            cmd,
            entrypoint,
            env,
            exposed_ports,
            healthcheck,
            labels,
            shell,
            stop_signal,
            user,
            json!(volumes),
            working_dir,
            json!(self.root_fs.layers),
            json!(self.architecture),
        ];
        let part = |value: &Value| if value == "" { "null\n".to_owned() } else { format!("{value}\n") };
        let digest = digest(&SHA256, parts.iter().map(part).collect::<String>().as_bytes());
        digest.as_ref()[..8].iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Whether some version of Docker gives this image the digest. Docker 29 omits the empty values that earlier ones print.
    pub fn has_content(&self, wanted: &str) -> bool {
        let config = self.config.clone().unwrap_or_default();
        let spellings = |value: &Value, empty: Value| {
            if value.is_null() || *value == empty { vec![Value::Null, empty] } else { vec![value.clone()] }
        };
        spellings(&config.cmd, json!([])).iter().any(|cmd| {
            spellings(&config.entrypoint, json!([])).iter().any(|entrypoint| {
                spellings(&config.labels, json!({})).into_iter().any(|labels| {
                    let config = ImageConfig {
                        cmd: cmd.clone(),
                        entrypoint: entrypoint.clone(),
                        labels,
                        ..config.clone()
                    };
                    Self { config: Some(config), ..self.clone() }.content() == wanted
                })
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::Inspection;

    #[test]
    fn image_keeps_its_content_through_an_upgrade_of_docker() {
        let image = |config: Value| serde_json::from_value::<Inspection>(json!({"Config": config})).unwrap();
        let deployed = image(json!({"Cmd": ["run"], "Entrypoint": [], "Labels": {}, "User": ""})).content();
        assert!(image(json!({"Cmd": ["run"]})).has_content(&deployed));
        assert!(!image(json!({"Cmd": ["other"]})).has_content(&deployed));
    }
}
