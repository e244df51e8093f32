//! Generates the reverse proxy's unit. It is opt-in, because it opens port 80.

use serde::Serialize;

use super::client_unit::ClientUnit;
use super::directives::Directives;
use super::render::{RenderError, render};
use super::spec::Spec;
use super::units::{Manager, UnitFile};

pub const PROXY: &str = "corediscover-proxy.service";
/// The variable that stands for the flag `--only-routes`.
pub const ONLY_ROUTES_VARIABLE: &str = "COREDISCOVER_PROXY_ONLY_ROUTES";
/// The drop-in with which `fleet up --apps` sets that variable.
pub const ONLY_ROUTES_DROP_IN: &str = "corediscover-only-routes.conf";

/// The variable that stands for the flag `--ipv6`.
pub const IPV6_VARIABLE: &str = "COREDISCOVER_PROXY_IPV6";
/// The KV entry that overrides that flag.
pub const IPV6_KEY: &str = "service/haproxy/ipv6";
/// The variable with which the proxy leaves HAProxy running during a restart of its unit.
pub const HAND_OVER_VARIABLE: &str = "COREDISCOVER_PROXY_HAND_OVER";

const HAND_OVER_SETTINGS: &str = "\
# HAProxy keeps running during a restart, and the next process takes it over.
Environment=COREDISCOVER_PROXY_HAND_OVER=true
KillMode=process
RestartKillSignal=SIGINT
RuntimeDirectoryPreserve=restart
ExecStopPost=-/bin/sh -c 'test \"$$SERVICE_RESULT\" = success || systemctl kill %n'
# HAProxy connects to the containers of published ports with the client's address.
CapabilityBoundingSet=CAP_NET_RAW
SystemCallFilter=capset";

pub fn only_routes_drop_in() -> String {
    format!(
        "# Written by `corediscover fleet up --apps`. A service is private unless a tag requests a route.\n\
         [Service]\nEnvironment={ONLY_ROUTES_VARIABLE}=true\n"
    )
}

/// Generates the unit for `spec`.
///
/// # Errors
/// Only if a built-in template is broken.
pub fn unit_file(spec: &Spec, manager: Manager) -> Result<UnitFile, RenderError> {
    render_unit(spec, false, manager)
}

#[derive(Serialize)]
struct Values<'a> {
    #[serde(flatten)]
    unit: ClientUnit<'a>,
    flags: String,
    ipv6: bool,
    hand_over: &'static str,
}

pub(super) fn render_unit(spec: &Spec, ipv6: bool, manager: Manager) -> Result<UnitFile, RenderError> {
    let mut directives = Directives::new(spec, manager);
    // HAProxy drops from root to an unprivileged user after binding its ports.
    directives.allow_other_users();
    // HAProxy rejects a configuration with a regular expression if PCRE's JIT compiler cannot work.
    directives.allow_generated_code();
    let flags =
        spec.acme.pairs().map(|(name, value)| format!(" --{}={value}", name.replace('_', "-"))).collect();
    let values = Values {
        unit: ClientUnit::new(spec, manager, directives),
        flags,
        ipv6,
        hand_over: HAND_OVER_SETTINGS,
    };
    Ok(UnitFile { name: PROXY, text: render("proxy", &values)? })
}
