//! Renders the embedded templates.

use std::sync::LazyLock;

use tera::{Context, Tera};

/// The templates, keyed by the name used to include them.
const TEMPLATES: [(&str, &str); 21] = [
    ("agent", include_str!("../../../../templates/agent.service.tera")),
    ("registrator", include_str!("../../../../templates/registrator.service.tera")),
    ("resolved", include_str!("../../../../templates/resolved.service.tera")),
    ("containers", include_str!("../../../../templates/containers.service.tera")),
    ("proxy", include_str!("../../../../templates/proxy.service.tera")),
    ("template", include_str!("../../../../templates/template.service.tera")),
    ("reboot", include_str!("../../../../templates/reboot.service.tera")),
    ("tokens", include_str!("../../../../templates/tokens.service.tera")),
    ("scheduler", include_str!("../../../../templates/scheduler.service.tera")),
    ("network", include_str!("../../../../templates/network.service.tera")),
    ("packages", include_str!("../../../../templates/packages.service.tera")),
    ("install", include_str!("../../../../templates/install.service.tera")),
    ("etcd2-checks", include_str!("../../../../templates/etcd2-checks.conf.tera")),
    ("cloud-config", include_str!("../../../../templates/cloud-config.yaml.tera")),
    ("cloud-init", include_str!("../../../../templates/cloud-init.yaml.tera")),
    ("butane", include_str!("../../../../templates/butane.yaml.tera")),
    ("compose", include_str!("../../../../templates/compose.yaml.tera")),
    ("vagrant", include_str!("../../../../templates/Vagrantfile.tera")),
    ("spec-file", include_str!("../../../../templates/spec-file.yaml.tera")),
    ("hardening", include_str!("../../../../templates/hardening.tera")),
    ("own-user", include_str!("../../../../templates/own-user.tera")),
];

/// The parsed templates, or the parse error. They are parsed only once, because `serve-provision` renders
/// about thirty templates per request.
static ENGINE: LazyLock<Result<Tera, String>> = LazyLock::new(|| {
    let mut engine = Tera::new();
    engine.add_raw_templates(TEMPLATES).map_err(|error| error.to_string())?;
    Ok(engine)
});

/// A built-in template failed to render, for example because a value is missing. This is a bug, not a user
/// error.
#[derive(Debug, thiserror::Error)]
#[error("cannot render the template {template}: {reason}")]
pub struct RenderError {
    template: &'static str,
    reason: String,
}

impl RenderError {
    pub(super) fn json(template: &'static str, error: &serde_json::Error) -> Self {
        Self { template, reason: error.to_string() }
    }
}

/// Renders a template. The output ends with exactly one newline.
///
/// # Errors
/// When the template uses a missing value.
pub fn render(template: &'static str, values: &impl serde::Serialize) -> Result<String, RenderError> {
    let fill = || -> Result<String, String> {
        let engine = ENGINE.as_ref().map_err(Clone::clone)?;
        let values = Context::from_serialize(values).map_err(|error| error.to_string())?;
        engine.render(template, &values).map_err(|error| error.to_string())
    };
    let mut text = fill().map_err(|reason| RenderError { template, reason })?;
    text.truncate(text.trim_end().len());
    text.push('\n');
    Ok(text)
}

/// Indents the lines of `text` by `width` spaces for a YAML block. Empty lines stay empty.
pub(super) fn indented(text: &str, width: usize) -> String {
    let mut result = String::with_capacity(text.len() * 2);
    for line in text.lines() {
        if !line.is_empty() {
            result.extend(std::iter::repeat_n(' ', width));
            result.push_str(line);
        }
        result.push('\n');
    }
    result
}

#[cfg(test)]
mod tests {
    use super::render;

    #[test]
    fn a_missing_value_is_an_error_that_names_the_template() {
        let error = render("agent", &serde_json::json!({})).unwrap_err().to_string();
        assert!(error.contains("the template agent"), "{error}");
    }
}
