//! Fuzz targets for `make fuzz`: one function for each kind of data that comes from outside or from disk.
//!
//! A target must return for any input; a panic is a finding. Most also check properties that hold for every input.
//! The tests run the same functions on mutated copies of the seeds. This module is only built for tests, and
//! with the feature `fuzz` for the package in `fuzz/`.

mod machines;
#[cfg(test)]
mod mutate;
#[cfg(test)]
mod seeds;
#[cfg(test)]
mod tests;
mod texts;

use corediscover_base::testing::take_part;

/// A function that accepts any bytes.
pub type Target = fn(&[u8]);

/// All targets by name. Each has a binary in `fuzz/targets/` and seeds in `fuzz/seeds/`.
pub const TARGETS: &[(&str, Target)] = &[
    ("acl_body", texts::acl_body),
    ("acl_rules", texts::acl_rules),
    ("addresses", texts::addresses),
    ("claims", machines::claims),
    ("config_file", texts::config_file),
    ("config_hcl", texts::config_hcl),
    ("consul_snapshot", corediscover_snapshot::snapshot_file::fuzz_consul),
    ("containers", corediscover_registrator::fuzz::containers),
    ("dns_answer", corediscover_dns::fuzz::recursors_answer),
    ("dns_message", corediscover_dns::fuzz::message),
    ("docker_settings", texts::docker_settings),
    ("etcd_v2", machines::etcd_v2),
    ("fleet", texts::fleet),
    ("gossip", machines::gossip),
    ("gossip_birth", machines::gossip_bootstrap),
    ("gossip_encrypted", corediscover_gossip::fuzz::encrypted),
    ("gossip_format_2", corediscover_gossip::fuzz::format_2),
    ("http_body", texts::http_body),
    ("http_query", corediscover_http::fuzz::query),
    ("http_range", corediscover_provision::fuzz_range),
    ("log_segment", corediscover_raft::consensus::fuzz::log_segment),
    ("login", corediscover_agent::login::fuzz::input),
    ("prepared_query", corediscover_catalog::fuzz::definition),
    ("proxy", corediscover_proxy::model::fuzz::answers),
    ("rpc_frames", corediscover_raft::rpc::fuzz::frames),
    ("rpc_greetings", corediscover_raft::rpc::fuzz::greetings),
    ("wan_messages", corediscover_agent::federation::fuzz::messages),
    ("rpc_messages", corediscover_raft::consensus::fuzz::messages),
    ("snapshot", corediscover_raft::consensus::fuzz::snapshot),
    ("snapshot_file", corediscover_snapshot::snapshot_file::fuzz),
    ("template", corediscover_template::model::fuzz::fuzz),
    ("template_config", corediscover_template::config::fuzz_template_config),
    ("user_data", texts::user_data),
    ("watch", texts::watch),
];

/// Runs the target with this name.
///
/// # Panics
/// If there is no such target, or if the target finds a bug.
pub fn run(name: &str, bytes: &[u8]) {
    let (_, target) = TARGETS.iter().find(|(known, _)| *known == name).expect("a target of this name");
    target(bytes);
}
