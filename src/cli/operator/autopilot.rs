//! `operator autopilot`: shows and changes the autopilot settings, and shows the servers' health.

use std::fmt::Write as _;

use corediscover_catalog::encoding::go;
use corediscover_client::{Client, ClientError, Reply};
use serde_json::Value;

use crate::cli::connection::{ConnectionArgs, explain};
use crate::cli::{EXIT_FAILED, EXIT_SUCCESS, Output, block_on};

const PATH: &str = "/v1/operator/autopilot/configuration";

/// Arguments of `operator autopilot`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: AutopilotCommand,
}

#[derive(clap::Subcommand)]
enum AutopilotCommand {
    /// Print the settings.
    GetConfig {
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Change settings; settings that are not given keep their values.
    SetConfig {
        #[command(flatten)]
        connection: ConnectionArgs,
        /// Replace dead servers automatically; with `false`, replacements are only proposed.
        #[arg(long)]
        cleanup_dead_servers: Option<bool>,
        /// Maximum number of log entries by which a healthy server may trail the leader.
        #[arg(long)]
        max_trailing_logs: Option<u64>,
        /// Maximum time since the leader's last contact with a healthy server.
        #[arg(long)]
        last_contact_threshold: Option<String>,
        /// Never reduce the number of servers below this.
        #[arg(long)]
        min_quorum: Option<u64>,
        /// Stored for compatibility with Consul; has no effect.
        #[arg(long)]
        server_stabilization_time: Option<String>,
        /// Stored for compatibility with Consul; has no effect.
        #[arg(long)]
        redundancy_zone_tag: Option<String>,
        /// Stored for compatibility with Consul; has no effect.
        #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        disable_upgrade_migration: Option<bool>,
        /// Stored for compatibility with Consul; has no effect.
        #[arg(long)]
        upgrade_version_tag: Option<String>,
    },
    /// Print autopilot's view of the servers' health.
    State {
        #[command(flatten)]
        connection: ConnectionArgs,
        /// Output format: `pretty` or `json`.
        #[arg(long, default_value = "pretty")]
        format: String,
    },
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        AutopilotCommand::GetConfig { connection } => {
            let config = get(&connection.client()?, PATH, "Error querying Autopilot configuration")?;
            output.data(&settings(&config)?)?;
        }
        AutopilotCommand::SetConfig {
            connection,
            cleanup_dead_servers,
            max_trailing_logs,
            last_contact_threshold,
            min_quorum,
            server_stabilization_time,
            redundancy_zone_tag,
            disable_upgrade_migration,
            upgrade_version_tag,
        } => {
            let client = connection.client()?;
            let mut config = get(&client, PATH, "Error querying Autopilot configuration")?;
            let given = [
                ("CleanupDeadServers", cleanup_dead_servers.map(Value::from)),
                ("MaxTrailingLogs", max_trailing_logs.map(Value::from)),
                ("LastContactThreshold", last_contact_threshold.map(Value::from)),
                ("MinQuorum", min_quorum.map(Value::from)),
                ("ServerStabilizationTime", server_stabilization_time.map(Value::from)),
                ("RedundancyZoneTag", redundancy_zone_tag.map(Value::from)),
                ("DisableUpgradeMigration", disable_upgrade_migration.map(Value::from)),
                ("UpgradeVersionTag", upgrade_version_tag.map(Value::from)),
            ];
            for (key, value) in given {
                if let Some(value) = value {
                    config[key] = value;
                }
            }
            let index = config["ModifyIndex"].as_u64().unwrap_or(0).to_string();
            let written = block_on(async {
                let response = client.put(PATH, &[("cas", &index)], config.to_string()).await;
                Ok(response.and_then(Reply::accepted))
            })?;
            let written = explain(written, "Error setting Autopilot configuration")?;
            if written.text().trim() != "true" {
                anyhow::bail!("Configuration could not be atomically updated, please try again");
            }
            output.data("Configuration updated!\n")?;
        }
        AutopilotCommand::State { connection, format } => {
            if !["pretty", "json"].contains(&format.as_str()) {
                output.note(&format!("Unknown format: {format}"));
                return Ok(EXIT_FAILED);
            }
            let client = connection.client()?;
            let state = get(&client, "/v1/operator/autopilot/state", "Error querying Autopilot state")?;
            if format == "json" {
                output.bytes(&go::indent(&go::compact(&state)?))?;
            } else {
                output.data(&pretty(&state)?)?;
            }
            output.data("\n")?;
        }
    }
    Ok(EXIT_SUCCESS)
}

fn get(client: &Client, path: &str, what: &str) -> anyhow::Result<Value> {
    let response: Result<Value, ClientError> = block_on(async { Ok(client.get_json(path, &[]).await) })?;
    explain(response, what)
}

/// Formats the settings one per line, in Consul's order.
fn settings(config: &Value) -> Result<String, std::fmt::Error> {
    let plain = |key: &str| match &config[key] {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    let mut text = String::new();
    for key in [
        "CleanupDeadServers",
        "LastContactThreshold",
        "MaxTrailingLogs",
        "MinQuorum",
        "ServerStabilizationTime",
        "RedundancyZoneTag",
        "DisableUpgradeMigration",
        "UpgradeVersionTag",
    ] {
        let quoted = matches!(key, "RedundancyZoneTag" | "UpgradeVersionTag");
        let value = if quoted { format!("{:?}", plain(key)) } else { plain(key) };
        writeln!(text, "{key} = {value}")?;
    }
    Ok(text)
}

fn pretty(state: &Value) -> Result<String, std::fmt::Error> {
    let plain = |value: &Value| match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    let mut text = String::new();
    writeln!(text, "Healthy:                      {}", state["Healthy"])?;
    writeln!(text, "Failure Tolerance:            {}", state["FailureTolerance"])?;
    writeln!(text, "Optimistic Failure Tolerance: {}", state["OptimisticFailureTolerance"])?;
    writeln!(text, "Leader:                       {}", plain(&state["Leader"]))?;
    writeln!(text, "Voters:")?;
    for voter in state["Voters"].as_array().into_iter().flatten() {
        writeln!(text, "   {}", plain(voter))?;
    }
    writeln!(text, "Servers:")?;
    for (id, server) in state["Servers"].as_object().into_iter().flatten() {
        writeln!(text, "   {id}")?;
        for (label, key) in [
            ("Name", "Name"),
            ("Address", "Address"),
            ("Version", "Version"),
            ("Status", "Status"),
            ("Node Type", "NodeType"),
            ("Node Status", "NodeStatus"),
            ("Healthy", "Healthy"),
            ("Last Contact", "LastContact"),
            ("Last Term", "LastTerm"),
            ("Last Index", "LastIndex"),
        ] {
            writeln!(text, "      {:<17}{}", format!("{label}:"), plain(&server[key]))?;
        }
        let mut meta = server["Meta"].as_object().into_iter().flatten().peekable();
        if meta.peek().is_some() {
            writeln!(text, "      Meta")?;
        }
        for (key, value) in meta {
            writeln!(text, "         {key:?}: {:?}", plain(value))?;
        }
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{pretty, settings};

    #[test]
    fn settings_are_printed_as_consul_prints_them() {
        let config = json!({
            "CleanupDeadServers": true, "LastContactThreshold": "200ms", "MaxTrailingLogs": 250, "MinQuorum": 0,
            "ServerStabilizationTime": "10s", "RedundancyZoneTag": "", "DisableUpgradeMigration": false,
            "UpgradeVersionTag": "",
        });
        assert_eq!(
            settings(&config).unwrap(),
            "CleanupDeadServers = true\nLastContactThreshold = 200ms\nMaxTrailingLogs = 250\nMinQuorum = 0\n\
             ServerStabilizationTime = 10s\nRedundancyZoneTag = \"\"\nDisableUpgradeMigration = false\n\
             UpgradeVersionTag = \"\"\n"
        );
    }

    #[test]
    fn the_state_is_printed_as_consul_prints_it() {
        let server = json!({
            "Name": "rec1", "Address": "10.0.0.1:8300", "Version": "1.21.4", "Status": "leader", "NodeType": "voter",
            "NodeStatus": "alive", "Healthy": true, "LastContact": "0s", "LastTerm": 2, "LastIndex": 30,
            "Meta": { "rack": "r1" },
        });
        let state = json!({
            "Healthy": true, "FailureTolerance": 0, "OptimisticFailureTolerance": 0, "Leader": "id", "Voters": ["id"],
            "Servers": { "id": server },
        });
        let lines = [
            "Healthy:                      true",
            "Failure Tolerance:            0",
            "Optimistic Failure Tolerance: 0",
            "Leader:                       id",
            "Voters:",
            "   id",
            "Servers:",
            "   id",
            "      Name:            rec1",
            "      Address:         10.0.0.1:8300",
            "      Version:         1.21.4",
            "      Status:          leader",
            "      Node Type:       voter",
            "      Node Status:     alive",
            "      Healthy:         true",
            "      Last Contact:    0s",
            "      Last Term:       2",
            "      Last Index:      30",
            "      Meta",
            "         \"rack\": \"r1\"",
        ];
        assert_eq!(pretty(&state).unwrap().lines().collect::<Vec<_>>(), lines);
    }
}
