//! Sets each described key, to check its type, default, aliases and reload column. No agent is started.

use std::io::Write as _;
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use corediscover_agent_config::{Definition, Settings};
use corediscover_catalog::sync::{CheckRegistration, ServiceRegistration};
use corediscover_http::Limits;
use serde_json::{Value, json};

use super::descriptions::{Descriptions, Group, Key, Values};
use super::{assert_no_mismatches, parse};

/// A validated configuration, normalised so that equivalent files compare as equal.
#[derive(PartialEq)]
struct Outcome {
    settings: Settings,
    services: Vec<ServiceRegistration>,
    checks: Vec<CheckRegistration>,
}

impl Outcome {
    fn of(mut values: Values) -> Result<Self> {
        for (key, value) in [("data_dir", "/nonexistent"), ("advertise_addr", "127.0.0.1")] {
            values.entry(key.to_owned()).or_insert_with(|| json!(value));
        }
        let mut settings = Settings::check(parse(values)?, "host")?;
        // An invalid WAN setting is not an error, but closes the port.
        ensure!(settings.wan.port.is_some(), "{:?}", settings.warnings);
        let services = settings.services.iter().map(Definition::service).collect::<Result<_>>()?;
        let checks = settings.checks.iter().map(Definition::check).collect::<Result<_>>()?;
        settings.services.clear();
        settings.checks.clear();
        settings.warnings.clear();
        // The agent applies these defaults when it starts the HTTP server.
        let (rules, limits) = (&mut settings.http_rules, Limits::default());
        rules.wait.get_or_insert(limits.waits.usual);
        rules.wait_max.get_or_insert(limits.waits.longest);
        rules.handshake.get_or_insert(limits.handshake_deadline);
        rules.txn_bytes.get_or_insert(limits.txn_bytes);
        Ok(Self { settings, services, checks })
    }
}

/// One key under test.
struct Case<'a> {
    group: &'a Group,
    key: &'a Key,
    /// The value for paths. The file contains a cluster key, because validation reads `encrypt_file`.
    file: &'a Path,
}

impl Case<'_> {
    fn name(&self) -> &str {
        &self.key.names[0]
    }

    fn path(&self, name: &str) -> String {
        self.group.block.as_ref().map_or_else(|| name.to_owned(), |block| format!("{block}.{name}"))
    }

    /// Returns the keys that are set besides this one.
    fn other_keys(&self) -> Values {
        let mut values = self.baseline();
        values.remove(&self.path(self.name()));
        values
    }

    fn baseline(&self) -> Values {
        self.key.context.as_ref().unwrap_or(&self.group.context).clone()
    }

    fn set(&self, name: &str, value: Value) -> Result<Outcome> {
        let mut values = self.other_keys();
        values.insert(self.path(name), value);
        Outcome::of(values)
    }

    /// Returns a value of the stated type.
    fn example(&self) -> Result<Value> {
        let arbitrary = match self.key.kind.as_str() {
            "string" => json!("example"),
            "path" => json!(self.file),
            "address" => json!("127.0.0.2"),
            "duration" => json!("77s"),
            "integer" => json!(7),
            "boolean" => json!(!matches!(self.key.default, Some(Value::Bool(true)))),
            "list" => json!(["127.0.0.2"]),
            "map" | "block" => json!({ "web": "77s" }),
            "blocks" => json!([{}]),
            other => bail!("unknown type {other}"),
        };
        for given in self.key.example.iter().chain(&self.key.default) {
            let has_type = std::mem::discriminant(given) == std::mem::discriminant(&arbitrary);
            ensure!(has_type, "{given} does not have the type {}", self.key.kind);
        }
        Ok(self.key.example.clone().unwrap_or(arbitrary))
    }
}

#[track_caller]
fn check_every_key(check: impl Fn(&Case<'_>) -> Result<()>) {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(b"AQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0eHyA=").unwrap();
    let mut mismatches = Vec::new();
    for group in &Descriptions::load().groups {
        for key in &group.keys {
            let case = Case { group, key, file: file.path() };
            if let Err(error) = check(&case) {
                mismatches.push(format!("{}: {error:#}", case.path(case.name())));
            }
        }
    }
    assert_no_mismatches(&mismatches);
}

#[test]
fn a_value_of_the_stated_type_is_accepted() {
    check_every_key(|case| case.set(case.name(), case.example()?).map(drop));
}

#[test]
fn setting_the_default_equals_omitting_the_key() {
    check_every_key(|case| {
        let Some(default) = &case.key.default else { return Ok(()) };
        let is_same = case.set(case.name(), default.clone())? == Outcome::of(case.other_keys())?;
        ensure!(is_same, "the default is not {default}");
        Ok(())
    });
}

#[test]
fn aliases_give_the_same_settings() {
    check_every_key(|case| {
        for alias in &case.key.names[1..] {
            let is_same = case.set(alias, case.example()?)? == case.set(case.name(), case.example()?)?;
            ensure!(is_same, "{alias} gives different settings");
        }
        Ok(())
    });
}

#[test]
fn exactly_the_reloadable_keys_need_no_restart() {
    check_every_key(|case| {
        if case.group.block.is_some() {
            return Ok(());
        }
        let mut before = Outcome::of(case.baseline()).context("the context is invalid")?;
        let after = case.set(case.name(), case.example()?)?;
        // This key only affects validation, which every reload repeats.
        let is_unstored = case.name() == "enable_local_script_checks";
        ensure!(is_unstored || before != after, "the value changes nothing; add `example` or `context`");
        let pending = before.settings.take_reloadable(after.settings.clone());
        let is_applied = pending.is_empty() && before.settings == after.settings;
        ensure!(is_applied == case.key.reload, "`reload` should be {is_applied}");
        Ok(())
    });
}
