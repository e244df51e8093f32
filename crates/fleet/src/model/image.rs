//! Interprets what Docker and Podman report about an image, and decides whether two images have the same content.

use std::collections::BTreeSet;

use corediscover_catalog::schedule::inventory::{PushedImage, normalize_reference};
use serde_json::Value;

const REFERENCE_BYTES_MAX: usize = 255;
const ID_PREFIX: &str = "sha256:";
/// The settings that all engines report alike, except that some omit empty values.
const SETTINGS: [&str; 9] =
    ["Cmd", "Entrypoint", "Env", "ExposedPorts", "Labels", "StopSignal", "User", "Volumes", "WorkingDir"];

/// Checks an image's name, and adds the default tag. The error is the reason why the name cannot be pushed.
pub(crate) fn parse_reference(text: &str) -> Result<String, &'static str> {
    if text.contains('@') {
        return Err("an image loses its registry digest when it is copied");
    }
    if text.starts_with(ID_PREFIX) || (text.len() >= 12 && is_hex(text)) {
        return Err("it is an id, and ids differ between machines");
    }
    let reference = normalize_reference(text);
    let is_valid = reference.len() <= REFERENCE_BYTES_MAX
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && !text.ends_with([':', '/'])
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/_.:-".contains(&byte));
    if is_valid { Ok(reference) } else { Err("it is not a valid image name") }
}

fn is_hex(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// An image in one engine.
#[derive(Debug, Clone)]
pub(crate) struct Image {
    /// The full id with `sha256:`, which Podman omits.
    pub(crate) id: String,
    /// For example `linux/amd64`.
    pub(crate) platform: String,
    pub(crate) bytes: u64,
    created: Option<i64>,
    /// The digests of the uncompressed layers.
    pub(crate) layers: Vec<String>,
    settings: [Value; SETTINGS.len()],
    /// `None` for Podman, which does not report the health check of an image in OCI format.
    health_check: Option<Value>,
}

impl Image {
    /// Parses the output of `image inspect`.
    pub(crate) fn parse(output: &[u8]) -> Option<Self> {
        let all: Value = serde_json::Deserializer::from_slice(output).into_iter().next()?.ok()?;
        let (image, config) = (&all[0], &all[0]["Config"]);
        let id = image["Id"].as_str()?;
        let hex = Some(id.trim_start_matches(ID_PREFIX)).filter(|hex| hex.len() == 64 && is_hex(hex))?;
        let created = image["Created"].as_str().and_then(|time| time.parse().ok());
        let check = &config["Healthcheck"];
        let check =
            ["Test", "Interval", "Timeout", "StartPeriod", "Retries"].map(|key| non_empty(&check[key]));
        Some(Self {
            id: format!("{ID_PREFIX}{hex}"),
            platform: format!("{}/{}", image["Os"].as_str()?, image["Architecture"].as_str()?),
            bytes: image["Size"].as_u64().unwrap_or(0),
            // Some releases of Docker report a missing time as the year 1.
            created: created.map(jiff::Timestamp::as_second).filter(|seconds| *seconds > 0),
            layers: serde_json::from_value(image["RootFS"]["Layers"].clone()).unwrap_or_default(),
            settings: SETTINGS.map(|key| non_empty(&config[key])),
            health_check: id.starts_with(ID_PREFIX).then(|| check.into()),
        })
    }

    /// Different ids prove nothing: Docker's classic store hashes the configuration, and containerd the manifest.
    pub(crate) fn has_content_of(&self, other: &Self) -> bool {
        let checks = self.health_check.as_ref().zip(other.health_check.as_ref());
        self.id == other.id
            || (self.platform == other.platform
                && self.created == other.created
                && self.layers == other.layers
                && self.settings == other.settings
                && checks.is_none_or(|(own, other)| own == other))
    }

    /// Whether the image runs without emulation on a machine with this `uname -m`.
    pub(crate) fn runs_on(&self, architecture: &str) -> bool {
        let native: &[&str] = match architecture.trim_start_matches("32-bit ") {
            "x86_64" => &["amd64", "386"],
            "i386" | "i586" | "i686" => &["386"],
            "aarch64" if architecture.starts_with("32-bit ") => &["arm64", "arm"],
            "aarch64" => &["arm64"],
            arm if arm.starts_with("armv") => &["arm"],
            _ => &[],
        };
        self.platform.strip_prefix("linux/").is_some_and(|own| own == architecture || native.contains(&own))
    }

    /// Whether a record describes this image. `ids` are the image's ids on the machines.
    pub(crate) fn is_recorded_in(&self, record: &PushedImage, ids: &BTreeSet<String>) -> bool {
        record.ids.contains(&self.id) || !record.ids.is_disjoint(ids)
    }

    /// The record after a push. It keeps the ids of machines that received the same content earlier.
    pub(crate) fn record(&self, old: Option<&PushedImage>, ids: &BTreeSet<String>) -> PushedImage {
        let kept = old.filter(|old| self.is_recorded_in(old, ids)).cloned();
        // The source's id lets a later push recognize the content even if it reaches none of these machines.
        let mut record = kept.unwrap_or_else(|| PushedImage { ids: [self.id.clone()].into() });
        record.ids.extend(ids.iter().cloned());
        record
    }
}

fn non_empty(value: &Value) -> Value {
    match value {
        Value::String(text) if text.is_empty() => Value::Null,
        Value::Array(items) if items.is_empty() => Value::Null,
        Value::Object(fields) if fields.is_empty() => Value::Null,
        other => other.clone(),
    }
}

/// Whether the error output of `image inspect` means that the engine works, but lacks the image.
pub(crate) fn is_missing(errors: &str) -> bool {
    let errors = errors.to_lowercase();
    ["no such image", "image not known", "failed to find image"].iter().any(|text| errors.contains(text))
}

/// The name or id of the image in the output of `load`.
pub(crate) fn loaded_name(output: &str) -> Option<&str> {
    output.lines().find_map(|line| line.strip_prefix("Loaded image")?.split_once(": ")?.1.split(',').next())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::{Image, loaded_name, parse_reference};

    fn image(id: &str, layer: &str, config: Value) -> Image {
        let output = json!([{
            "Id": format!("{id}{}", "0".repeat(63)), "Os": "linux", "Architecture": "amd64",
            "Created": "2026-01-01T00:00:00.5Z", "RootFS": {"Layers": [layer]}, "Config": config,
        }]);
        Image::parse(output.to_string().as_bytes()).unwrap()
    }

    #[test]
    fn only_names_can_be_pushed() {
        assert_eq!(parse_reference("localhost:5000/db").unwrap(), "localhost:5000/db:latest");
        assert_eq!(parse_reference("db").unwrap(), "db:latest");
        for text in ["", "-o", "a b", "web:", "web@sha256:ab", "sha256:ab", "0123456789ab", &"x".repeat(300)]
        {
            assert!(parse_reference(text).is_err(), "{text}");
        }
    }

    #[test]
    fn content_is_compared_across_engines_and_stores() {
        let classic = image("sha256:a", "1", json!({"Cmd": ["a"], "User": "", "Labels": {}, "Tty": false}));
        assert!(classic.has_content_of(&image("sha256:b", "1", json!({"Cmd": ["a"]}))));
        assert!(!classic.has_content_of(&image("sha256:b", "2", json!({"Cmd": ["a"]}))));
        assert!(!classic.has_content_of(&image("sha256:b", "1", json!({"Cmd": ["b"]}))));
        let checked = image("sha256:b", "1", json!({"Cmd": ["a"], "Healthcheck": {"Test": ["CMD", "a"]}}));
        let podman = image("a", "1", json!({"Cmd": ["a"]}));
        assert!(!checked.has_content_of(&classic) && checked.has_content_of(&podman));
        assert_eq!(podman.id, classic.id);
        assert!(classic.runs_on("x86_64") && !classic.runs_on("aarch64"));
    }

    #[test]
    fn record_keeps_earlier_ids_only_for_the_same_content() {
        let (old, new) = (image("a", "1", json!({})), image("b", "2", json!({})));
        let first = old.record(None, &["x".to_owned()].into());
        let second = old.record(Some(&first), &["y".to_owned()].into());
        assert_eq!(second.ids, [old.id, "x".to_owned(), "y".to_owned()].into());
        assert!(new.record(Some(&second), &["z".to_owned()].into()).ids.is_disjoint(&second.ids));
    }

    #[test]
    fn loaded_name_is_found_in_the_output_of_both_engines() {
        for output in ["The image exists\nLoaded image: localhost/a:1\n", "Loaded image(s): localhost/a:1,b"]
        {
            assert_eq!(loaded_name(output), Some("localhost/a:1"));
        }
    }
}
