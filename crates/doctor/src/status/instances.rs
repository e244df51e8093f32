//! Finds and summarises the instances that are missing from DNS.

use corediscover_base::table::visible;
use corediscover_client::{Client, ClientError};
use corediscover_dns::explain::{Chain, Explanation};

/// API path of `explain`, to which the name is appended.
pub const EXPLAIN_PATH: &str = "/v1/agent/explain/";

/// Maximum length of a check's output in a one-line summary.
const SHORT_OUTPUT_CHARS_MAX: usize = 100;

/// Returns the instances that are missing from DNS, and how many more the agent omitted.
pub(super) async fn hidden(client: &Client) -> Result<(Vec<Chain>, usize), ClientError> {
    let found: Explanation = client.get_json(EXPLAIN_PATH, &[("stale", "")]).await?;
    Ok((found.chains, found.omitted))
}

/// Summarises in one line why an instance is missing from DNS.
pub(super) fn in_short(chain: &Chain) -> String {
    let why = chain.missing().map_or("", |link| &link.text);
    let mut line = format!("{}: {why}", title(chain));
    if let Some(output) = chain.missing().and_then(|link| link.output.lines().next()) {
        let mut characters = output.chars();
        line.push_str(": ");
        line.extend(characters.by_ref().take(SHORT_OUTPUT_CHARS_MAX));
        line.extend(characters.next().map(|_| '…'));
    }
    visible(&line)
}

/// Formats an instance's heading, such as `web-1 on m1, 10.0.0.1:80`.
pub fn title(chain: &Chain) -> String {
    let what = [&chain.id, &chain.container].into_iter().find(|text| !text.is_empty());
    let what = what.map_or_else(|| chain.node.clone(), |what| format!("{what} on {}", chain.node));
    let address =
        if chain.address.contains(':') { format!("[{}]", chain.address) } else { chain.address.clone() };
    match (address.is_empty(), chain.port) {
        (true, _) => what,
        (false, 0) => format!("{what}, {address}"),
        (false, port) => format!("{what}, {address}:{port}"),
    }
}
