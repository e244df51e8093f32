//! Our own keys of a service. Compose does not validate them, so each error shows the right form.

use corediscover_catalog::schedule::cron::{Cron, CronError};
use serde_json::{Map, Value};

use super::backup::{BACKUP_FORMS, Backup, BackupChoice};
use super::scalars::{Text, Time, is_unset};
use crate::model::Problem;

pub const ROUTE_FORMS: &str =
    "write [shop.example.com, {route: example.com/api:8080, timeout: 5m, allow: [10.0.0.0/8]}]";
const DRAIN_SECONDS_MAX: u64 = 3600;

#[derive(Debug, Clone, Default)]
pub struct Extensions {
    pub routes: Vec<Route>,
    pub backup: BackupChoice,
    /// The published ports that get the PROXY protocol.
    pub proxy_protocol: Vec<String>,
    pub drain_seconds: Option<u64>,
    pub job: Option<bool>,
    pub pinned: Option<bool>,
    pub restart_unhealthy: Option<bool>,
    pub schedule: Option<Cron>,
    /// The paths to which other applications may write too.
    pub shared: Vec<String>,
}

#[derive(Debug, Clone, Default)]
pub struct Route {
    /// `HOST[/PATH][:PORT]`
    pub route: String,
    pub timeout: Option<String>,
    pub allow: Option<Vec<String>>,
}

impl Extensions {
    /// `keys` are all keys of the service.
    pub(super) fn read(service: &str, keys: &Map<String, Value>) -> Result<Self, Problem> {
        let reader = Reader { service, keys };
        let routes = |value: &Value| one_or_many(value).iter().map(route).collect();
        Ok(Self {
            routes: reader.read("x-routes", ROUTE_FORMS, routes)?.unwrap_or_default(),
            backup: reader.read("x-backup", BACKUP_FORMS, Backup::read)?.unwrap_or_default(),
            proxy_protocol: reader.list("x-proxy-protocol", "list published TCP ports, as in [2525]")?,
            drain_seconds: reader.read("x-drain", "write it as in 90s or 2m", drain_seconds)?,
            job: reader.switch("x-job")?,
            pinned: reader.switch("x-pinned")?,
            restart_unhealthy: reader.switch("x-restart-unhealthy")?,
            schedule: reader.schedule()?,
            shared: reader.list("x-shared", "list the paths on the machine, as in [/srv/media]")?,
        })
    }
}

struct Reader<'a> {
    service: &'a str,
    keys: &'a Map<String, Value>,
}

impl Reader<'_> {
    fn read<T>(
        &self,
        key: &str,
        fix: &str,
        parse: impl FnOnce(&Value) -> Result<T, String>,
    ) -> Result<Option<T>, Problem> {
        let value = self.keys.get(key).filter(|value| !value.is_null());
        value.map(parse).transpose().map_err(|reason| Problem::in_service(self.service, key, reason, fix))
    }

    fn switch(&self, key: &str) -> Result<Option<bool>, Problem> {
        self.read(key, SWITCH_FIX, switch)
    }

    fn schedule(&self) -> Result<Option<Cron>, Problem> {
        let key = "x-schedule";
        let string = |value: &Value| {
            value.as_str().map(str::to_owned).ok_or_else(|| format!("{value} is not a string"))
        };
        let written = self.read(key, "write one cron expression in quotes, as in \"0 3 * * *\"", string)?;
        let parsed = written.map(|expression| expression.parse()).transpose();
        parsed.map_err(|CronError { reason, fix }| Problem::in_service(self.service, key, reason, fix))
    }

    fn list(&self, key: &str, fix: &str) -> Result<Vec<String>, Problem> {
        Ok(self.read(key, fix, texts)?.unwrap_or_default())
    }
}

pub(super) const SWITCH_FIX: &str = "write it without quotes";

pub(super) fn switch(value: &Value) -> Result<bool, String> {
    value.as_bool().ok_or_else(|| "it must be true or false".to_owned())
}

fn one_or_many(value: &Value) -> &[Value] {
    match value {
        Value::Array(items) => items,
        _ if is_unset(value) => &[],
        _ => std::slice::from_ref(value),
    }
}

fn text(value: &Value) -> Result<String, String> {
    Text::try_from(value.clone()).map(|text| text.0)
}

pub(super) fn texts(value: &Value) -> Result<Vec<String>, String> {
    one_or_many(value).iter().map(text).collect()
}

fn route(entry: &Value) -> Result<Route, String> {
    let written = text(entry.get("route").unwrap_or(entry)).map_err(|_| format!("{entry} names no route"))?;
    let mut route = Route { route: written, ..Route::default() };
    for (key, value) in entry.as_object().into_iter().flatten() {
        match key.as_str() {
            "route" => {}
            "timeout" => route.timeout = Some(text(value)?),
            "allow" => route.allow = Some(texts(value)?),
            _ => return Err(format!("a route has no key {key:?}")),
        }
    }
    Ok(route)
}

fn drain_seconds(value: &Value) -> Result<u64, String> {
    let time = value.as_str().and_then(|text| Time::try_from(text.to_owned()).ok());
    let seconds = time.filter(|time| time.nanoseconds >= 0).map(Time::seconds_rounded_up);
    let seconds = seconds.or((*value == 0).then_some(0)).filter(|seconds| *seconds <= DRAIN_SECONDS_MAX);
    seconds.ok_or_else(|| format!("{value} is not a duration from 0s to 1h"))
}
