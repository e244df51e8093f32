//! `corediscover members`: lists the cluster's gossip members.

use corediscover_base::regexp;
use corediscover_base::version::own_version;
use corediscover_client::Member;
use corediscover_doctor::status::status_text;
use corediscover_host::hint::HINT_PREFIX;

use super::connection::{ConnectionArgs, explain, note_filtering};
use super::{EXIT_FAILED, EXIT_SUCCESS, Output, block_on, table};

/// Exit code when no member matches, as in Consul.
const EXIT_NONE: u8 = 2;

/// Arguments of `members`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Show all tags.
    #[arg(long)]
    detailed: bool,
    /// List only members whose status matches this regular expression.
    #[arg(long, default_value = ".*")]
    status: String,
    /// List only members that match this expression, such as `Tags.role == consul`.
    #[arg(long, value_name = "EXPRESSION")]
    filter: Option<String>,
    /// List the servers of all datacenters.
    #[arg(long)]
    wan: bool,
    /// List only members of this network segment. The agent rejects this, as Consul's community edition does.
    #[arg(long, hide = true)]
    segment: Option<String>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    /// Print only Consul's columns; set when the binary is invoked as `consul`.
    #[arg(long, hide = true)]
    as_consul: bool,
}

/// Lists the members. As in Consul, exits with status 2 if none matches.
pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let status = match regexp::compile(&args.status) {
        Ok(status) => status,
        Err(error) => {
            output.note(&format!("Failed to compile status regexp: {error}"));
            return Ok(EXIT_FAILED);
        }
    };
    let client = args.connection.local_client()?;
    let wanted = [
        ("segment", args.segment.as_deref()),
        ("filter", args.filter.as_deref()),
        ("wan", args.wan.then_some("1")),
    ];
    let query: Vec<(&str, &str)> =
        wanted.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
    let found = block_on(async { Ok(client.get_json::<Vec<Member>>("/v1/agent/members", &query).await) })?;
    let mut members = explain(found, "Error retrieving members")?;
    note_filtering(&client, "`node:read`", output);
    members.retain(|member| status.is_match(status_text(member.status)));
    members.sort_by(|one, other| one.name.cmp(&other.name));
    if members.is_empty() {
        if args.wan {
            output.note(&format!(
                "{HINT_PREFIX}`corediscover operator federation` shows whether the WAN port is open"
            ));
        }
        return Ok(EXIT_NONE);
    }
    if args.json {
        output.data(&json(&members)?)?;
    } else if args.detailed {
        output.data(&detailed(&members))?;
    } else {
        output.data(&standard(&members, args.as_consul))?;
    }
    Ok(EXIT_SUCCESS)
}

fn json(members: &[Member]) -> anyhow::Result<String> {
    let rows: Vec<_> = members
        .iter()
        .map(|member| {
            serde_json::json!({
                "name": member.name, "address": address(member), "status": status_text(member.status),
                "tags": member.tags,
            })
        })
        .collect();
    Ok(serde_json::to_string_pretty(&rows)? + "\n")
}

fn address(member: &Member) -> String {
    if member.addr.contains(':') {
        format!("[{}]:{}", member.addr, member.port)
    } else {
        format!("{}:{}", member.addr, member.port)
    }
}

/// Formats the members as Consul's table. Our `Version` column comes last, so that Consul's columns stay
/// where scripts expect them.
fn standard(members: &[Member], as_consul: bool) -> String {
    let titles =
        ["Node", "Address", "Status", "Type", "Build", "Protocol", "DC", "Partition", "Segment", "Version"];
    let mut rows = vec![titles.map(str::to_owned).to_vec()];
    for member in members {
        let tag = |name: &str| member.tags.get(name).cloned().unwrap_or_default();
        let server = member.is_server();
        rows.push(vec![
            member.name.clone(),
            address(member),
            status_text(member.status).to_owned(),
            if server { "server" } else { "client" }.to_owned(),
            tag("build").split(':').next().unwrap_or_default().to_owned(),
            "2".to_owned(),
            tag("dc"),
            "default".to_owned(),
            if server { "<all>" } else { "<default>" }.to_owned(),
            own_version(&tag("build")).to_owned(),
        ]);
    }
    if as_consul {
        for row in &mut rows {
            row.pop();
        }
    }
    table::lay_out(&rows)
}

fn detailed(members: &[Member]) -> String {
    let mut rows = vec![["Node", "Address", "Status", "Tags"].map(str::to_owned)];
    for member in members {
        let tags: Vec<String> = member.tags.iter().map(|(name, value)| format!("{name}={value}")).collect();
        rows.push([
            member.name.clone(),
            address(member),
            status_text(member.status).to_owned(),
            tags.join(","),
        ]);
    }
    table::lay_out(&rows)
}

#[cfg(test)]
mod tests {
    use super::{Member, standard};

    #[test]
    fn version_column_is_last_and_omitted_when_invoked_as_consul() {
        let tags = [("role", "consul"), ("build", "1.21.4:corediscover-0.2.0"), ("dc", "dc1")];
        let member = Member {
            name: "m1".to_owned(),
            addr: "10.0.0.1".to_owned(),
            port: 8301,
            tags: tags.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            status: 1,
        };
        let last = |as_consul| {
            let table = standard(std::slice::from_ref(&member), as_consul);
            let words = table.lines().map(|line| line.split_whitespace().last().unwrap().to_owned());
            words.collect::<Vec<_>>()
        };
        assert_eq!(last(false), ["Version", "0.2.0"]);
        assert_eq!(last(true), ["Segment", "<all>"]);
    }
}
