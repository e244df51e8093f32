//! Parses a configuration file into a [`Fragment`]. [`crate::keys`] lists how each key is handled.

use std::path::PathBuf;

use anyhow::bail;
use corediscover_base::configuration::item::{Converted, Item};
use corediscover_base::configuration::table::Support;

use crate::definition::{self, Definition};
use crate::dialect::Dialect;
use crate::fragment::Fragment;
use crate::keys::{self, Row};
use crate::watch::WatchDefinition;

/// Unsupported keys that warrant a warning when set to `false`. With `allow_stale = false`, Consul sends
/// every DNS query to the leader. With `disable_kv_key_validation = false`, it rejects keys such as `a/../b`.
const WARN_IF_FALSE: [&str; 2] = ["dns_config.allow_stale", "disable_kv_key_validation"];

/// Parses the content of the configuration file `name`.
///
/// # Errors
/// Uses Consul's format, with line numbers: `failed to parse FILE: 1 error occurred: …`.
pub fn parse_file(name: &str, dialect: Dialect, text: &str) -> anyhow::Result<Fragment> {
    let (object, lines) = dialect.read(name, text)?;
    let value = object.into();
    let mut reader =
        Reader { file: name, fragment: Fragment::default(), without_effect: Vec::new(), errors: Vec::new() };
    reader.group("", Item { value: &value, lines: &lines });
    let Reader { mut fragment, without_effect, mut errors, .. } = reader;
    if !errors.is_empty() {
        let count = errors.len();
        let plural = if count == 1 { "error" } else { "errors" };
        errors.sort();
        let list: String = errors.iter().map(|(line, error)| format!("\t* line {line}: {error}\n")).collect();
        bail!("failed to parse {name}: {count} {plural} occurred:\n{list}")
    }
    if !without_effect.is_empty() {
        let list: Vec<String> = without_effect.into_iter().map(with_reason).collect();
        fragment.warnings.push(format!("{name}: these keys have no effect: {}", list.join(", ")));
    }
    Ok(fragment)
}

/// Formats a key that has no effect, adding the reason for gRPC keys.
fn with_reason(key: &str) -> String {
    if key.contains("grpc") { format!("{key} (there is no gRPC port)") } else { key.to_owned() }
}

struct Reader<'a> {
    file: &'a str,
    fragment: Fragment,
    /// Keys that are accepted but have no effect.
    without_effect: Vec<&'static str>,
    /// Error messages with their line numbers.
    errors: Vec<(usize, String)>,
}

impl Reader<'_> {
    /// Reads the keys of a group. The top level of the file is the group with the empty name.
    fn group(&mut self, group: &str, item: Item<'_>) {
        let Some(members) = self.taken(group, item, Item::members) else { return };
        let mut seen: Vec<&'static str> = Vec::new();
        for (written, item) in members {
            let key = if group.is_empty() { written.to_owned() } else { format!("{group}.{written}") };
            match keys::find(&key) {
                Row::Unknown => self.error(item, &format!("invalid config key {key}")),
                Row::Group => self.group(&key, item),
                // The JSON parser treats `Server` and `server` as different keys.
                Row::Key(name, _) if seen.contains(&name) => {
                    self.error(item, &format!("{name} is set twice (keys are case-insensitive)"));
                }
                Row::Key(name, support) => {
                    seen.push(name);
                    self.key(name, support, item);
                }
            }
        }
    }

    fn key(&mut self, name: &'static str, support: Support, item: Item<'_>) {
        match support {
            Support::Works => match self.fragment.read(name, item) {
                Ok(true) if name == "encrypt" => self.fragment.encrypt.stands_at(self.file, item.line()),
                Ok(true) => {}
                Ok(false) => self.setting(name, item),
                Err(wrong) => self.error(item, &format!("{name}: {wrong}")),
            },
            Support::NoEffect if WARN_IF_FALSE.contains(&name) && item.value.as_bool() == Some(false) => {
                self.without_effect.push(name);
            }
            _ if !item.asks_for_something() => {}
            Support::NoEffect => self.without_effect.push(name),
            Support::NotSupported(reason) => {
                self.error(item, &format!("{name} is not supported: {reason}"));
            }
        }
    }

    fn error(&mut self, item: Item<'_>, text: &str) {
        self.errors.push((item.line(), text.to_owned()));
    }

    /// Converts a value. On failure, records an error and returns `None`.
    fn taken<'i, T>(
        &mut self,
        key: &str,
        item: Item<'i>,
        convert: fn(Item<'i>) -> Converted<T>,
    ) -> Option<T> {
        convert(item).map_err(|wrong| self.error(item, &format!("{key}: {wrong}"))).ok()
    }

    fn text(&mut self, key: &str, item: Item<'_>) -> Option<String> {
        self.taken(key, item, Item::text).map(|text| text.trim().to_owned())
    }

    /// Converts a list of strings, dropping empty ones.
    fn texts(&mut self, key: &str, item: Item<'_>) -> Vec<String> {
        let texts = self.taken(key, item, Item::texts).unwrap_or_default();
        texts.iter().map(|text| text.trim().to_owned()).filter(|text| !text.is_empty()).collect()
    }

    fn definitions(&mut self, kind: definition::Kind, key: &str, item: Item<'_>) -> Vec<Definition> {
        let mut notes = definition::Diagnostics::default();
        let elements = item.elements().into_iter().filter(|item| !item.value.is_null());
        let found =
            elements.filter_map(|item| Definition::read(self.file, kind, key, item, &mut notes)).collect();
        self.errors.extend(notes.errors);
        self.fragment.warnings.extend(notes.warnings);
        found
    }

    fn watches(&mut self, item: Item<'_>) {
        let mut unused = Vec::new();
        for item in item.elements().into_iter().filter(|item| !item.value.is_null()) {
            match WatchDefinition::read(item, &mut unused) {
                Ok(watch) => self.fragment.watches.extend(watch),
                Err(error) => self.errors.push(error),
            }
        }
        if !unused.is_empty() {
            let text = format!("{}: these keys have no effect: {}", self.file, unused.join(", "));
            self.fragment.warnings.push(text);
        }
    }

    /// Reads a supported key.
    fn setting(&mut self, name: &'static str, item: Item<'_>) {
        macro_rules! take {
            ($field:ident, $convert:ident) => {
                self.fragment.$field = self.taken(name, item, Item::$convert)
            };
        }
        // Configuration management tools write `""` for unset values.
        if item.value.as_str().is_some_and(|text| text.trim().is_empty()) {
            return;
        }
        match name {
            "node_name" => self.fragment.node_name = self.text(name, item),
            "node_id" => self.fragment.node_id = self.text(name, item),
            "node_meta" => {
                self.fragment.node_meta = self.taken(name, item, Item::text_map).unwrap_or_default();
            }
            "tagged_addresses" => {
                self.fragment.tagged_addresses = self.taken(name, item, Item::text_map).unwrap_or_default();
            }
            "datacenter" => self.fragment.datacenter = self.text(name, item),
            "domain" => self.fragment.domain = self.text(name, item),
            "alt_domain" => self.fragment.alt_domain = self.text(name, item),
            "data_dir" => self.fragment.data_dir = self.text(name, item).map(PathBuf::from),
            "pid_file" => self.fragment.pid_file = self.text(name, item).map(PathBuf::from),
            "server" => take!(server, boolean),
            "bootstrap" => take!(bootstrap, boolean),
            "bootstrap_expect" => take!(bootstrap_expect, number),
            "bind_addr" => self.fragment.bind_addr = self.text(name, item),
            "advertise_addr" => self.fragment.advertise_addr = self.text(name, item),
            "client_addr" => self.fragment.client_addr = self.text(name, item),
            "addresses.http" => self.fragment.addresses_http = self.text(name, item),
            "addresses.dns" => self.fragment.addresses_dns = self.text(name, item),
            "addresses.https" => self.fragment.addresses_https = self.text(name, item),
            "ports.dns" => take!(port_dns, number),
            "ports.http" => take!(port_http, number),
            "ports.https" => take!(port_https, number),
            "ports.server" => take!(port_server, number),
            "ports.serf_lan" => take!(port_serf_lan, number),
            "retry_join" | "start_join" => {
                let list = self.texts(name, item);
                self.fragment.retry_join.extend(list);
            }
            "retry_interval" => take!(retry_interval, duration),
            "recursors" | "recursor" => {
                let list = self.texts(name, item);
                self.fragment.recursors.extend(list);
            }
            "log_level" => self.fragment.log_level = self.text(name, item),
            "leave_on_terminate" => take!(leave_on_terminate, boolean),
            "skip_leave_on_interrupt" => take!(skip_leave_on_interrupt, boolean),
            "check_update_interval" => take!(check_update_interval, duration),
            "check_output_max_size" => take!(check_output_max_size, number),
            "discard_check_output" => take!(discard_check_output, boolean),
            "enable_script_checks" => take!(enable_script_checks, boolean),
            "enable_local_script_checks" => take!(enable_local_script_checks, boolean),
            "replace" => self.fragment.replace = self.text(name, item),
            "replace_after" => take!(replace_after, duration),
            "service" | "services" => {
                let services = self.definitions(definition::Kind::Service, name, item);
                self.fragment.services.extend(services);
            }
            "check" | "checks" => {
                let checks = self.definitions(definition::Kind::Check, name, item);
                self.fragment.checks.extend(checks);
            }
            "watches" => self.watches(item),
            "disable_remote_exec" => take!(disable_remote_exec, boolean),
            "dns_config.only_passing" => take!(dns_only_passing, boolean),
            "dns_config.enable_truncate" => take!(dns_enable_truncate, boolean),
            "dns_config.disable_compression" => take!(dns_disable_compression, boolean),
            "dns_config.enable_additional_node_meta_txt" => take!(dns_node_meta_txt, boolean),
            "dns_config.node_ttl" => take!(dns_node_ttl, duration),
            "dns_config.service_ttl" => {
                for (service, item) in self.taken(name, item, Item::members).unwrap_or_default() {
                    if let Some(ttl) = self.taken(&format!("{name}.{service}"), item, Item::duration) {
                        self.fragment.dns_service_ttl.insert(service.to_owned(), ttl);
                    }
                }
            }
            "dns_config.udp_answer_limit" => take!(dns_udp_answer_limit, number),
            "dns_config.a_record_limit" => take!(dns_a_record_limit, number),
            "dns_config.recursor_timeout" => take!(dns_recursor_timeout, duration),
            "dns_config.recursor_strategy" => self.fragment.dns_recursor_strategy = self.text(name, item),
            "dns_config.soa.refresh" => take!(soa_refresh, number),
            "dns_config.soa.retry" => take!(soa_retry, number),
            "dns_config.soa.expire" => take!(soa_expire, number),
            "dns_config.soa.min_ttl" => take!(soa_min_ttl, number),
            "limits.http_max_conns_per_client" => take!(limits_http_max_conns_per_client, number),
            "limits.kv_max_value_size" => take!(limits_kv_max_value_size, number),
            "limits.rpc_max_conns_per_client" => take!(limits_rpc_max_conns_per_client, number),
            "ui" | "ui_config.enabled" => take!(ui, boolean),
            // `ui_dir` points to the files of Consul's legacy UI, so setting it implies that the UI is wanted.
            "ui_dir" => self.fragment.ui = self.fragment.ui.or(Some(true)),
            // `every_supported_key_is_parsed` fails if a supported key is missing from this match.
            _ => self.error(item, &format!("invalid config key {name}")),
        }
    }
}
