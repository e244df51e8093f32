//! Prepared queries and configuration entries.

use super::DEFAULTS;
use crate::growth::operation::{DataSet, flat, linear};

const CREATE_QUERY: &str = r#"POST query {"Name": "query-$n", "Service": {"Service": "consul"}}"#;
const UPDATE_QUERY: &str =
    r#"PUT query/$id {"Name": "servers", "Service": {"Service": "consul", "Tags": ["!$n"]}}"#;
const TEMPLATE: &str = r#"POST query {"Name": "template-", "Template": {"Type": "name_prefix_match"},
    "Service": {"Service": "${name.suffix}"}}"#;

pub(super) const QUERIES: DataSet = DataSet {
    name: "prepared queries",
    // A cluster is limited to 4,096 named queries.
    size: 400,
    fill: &[CREATE_QUERY],
    fixed: &[TEMPLATE, CREATE_QUERY],
    change: &[UPDATE_QUERY],
    reads: &[
        linear("GET query", "query-$last"),
        flat("GET query/$id", "servers"),
        flat("GET query/servers/execute", "8300"),
        flat("GET query/template-consul/explain", "name_prefix_match"),
        flat("DNS A template-consul.query.consul", "NOERROR, 1 record"),
    ],
    others: &[
        flat(UPDATE_QUERY, ""),
        flat(CREATE_QUERY, "ID").undo(&["DELETE query/$id"]),
        flat("DELETE query/$id", "").before(&[CREATE_QUERY]),
    ],
    ..DEFAULTS
};

const CREATE_ENTRY: &str = r#"PUT config {"Kind": "service-defaults", "Name": "service-$n"}"#;
const UPDATE_ENTRY: &str =
    r#"PUT config {"Kind": "service-defaults", "Name": "db", "Meta": {"round": "$n"}}"#;

pub(super) const CONFIG_ENTRIES: DataSet = DataSet {
    name: "configuration entries",
    fill: &[CREATE_ENTRY],
    change: &[UPDATE_ENTRY],
    reads: &[
        linear("GET config/service-defaults", "service-$last"),
        flat("GET config/service-defaults/db", "round"),
    ],
    others: &[
        flat(UPDATE_ENTRY, "true"),
        flat("DELETE config/service-defaults/service-$n", "").before(&[CREATE_ENTRY]),
    ],
    ..DEFAULTS
};

const SUBMIT_UNIT: &str = r#"PUT scheduler/changes [{"Put":{"Unit":{"Name":"web@$n.service","Text":"[Service]\nExecStart=/bin/true"}}}]"#;
const HEARTBEAT: &str = r#"PUT agent/scheduler {"Report":{"MachineID":"1"}}"#;
const RESTART_UNIT: &str = r#"PUT scheduler/changes [{"Restart":{"Name":"web@$last.service"}}]"#;

pub(super) const UNITS: DataSet = DataSet {
    name: "units",
    size: 300,
    fill: &[SUBMIT_UNIT],
    others: &[
        linear("GET scheduler/state", "web@$last"),
        flat("GET scheduler/units?name=web@$last.service", "ExecStart"),
        flat("GET scheduler/previous?name=web@$last.service", "[]"),
        flat("GET scheduler/salts?name=web@$last.service", "{}"),
        linear("GET agent/scheduler/images", "{}"),
        flat("GET agent/scheduler/index", ""),
        flat(RESTART_UNIT, "true"),
        flat(HEARTBEAT, "Epoch"),
        flat("DELETE agent/scheduler", "").before(&[HEARTBEAT]),
    ],
    ..DEFAULTS
};
