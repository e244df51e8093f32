//! The output of `up`: the cluster's state whenever it changes, and commands to try.

use std::time::Duration;

use corediscover_doctor::status::Status;
use corediscover_host::console::Console;

use crate::datacenters::{self, Datacenter};
use crate::machine::PORT_PROXY;

/// Prints the cluster's state, and remembers the last output so that only changes are printed.
pub(crate) struct Screen {
    json: bool,
    last: String,
}

impl Screen {
    pub(crate) fn new(json: bool) -> Self {
        Self { json, last: String::new() }
    }

    /// Prints the state if it differs from the last one shown.
    pub(crate) fn show(&mut self, console: &mut dyn Console, status: &Status) -> anyhow::Result<()> {
        let text = if self.json { serde_json::to_string(status)? + "\n" } else { status.text()? };
        if text != self.last {
            let gap = if self.last.is_empty() || self.json { "" } else { "\n" };
            console.data(&format!("{gap}{text}"))?;
            self.last = text;
        }
        Ok(())
    }

    /// Prints commands to try; each works when pasted into another terminal.
    pub(crate) fn next_commands(
        &self,
        console: &mut dyn Console,
        datacenters: &[Datacenter],
        docker: bool,
        proxy: bool,
        after: Duration,
    ) -> anyhow::Result<()> {
        if self.json {
            return Ok(());
        }
        let addresses = &datacenters[0].addresses;
        let (Some(first), Some(last)) = (addresses.first(), addresses.last()) else { return Ok(()) };
        let program = std::env::current_exe()
            .map_or_else(|_| "corediscover".to_owned(), |path| path.display().to_string());
        let remote = datacenters::commands(datacenters, &program);
        let container = if docker {
            format!("docker run -d -P redis    # then: dig @{last} -p 8600 redis.service.consul\n  ")
        } else {
            String::new()
        };
        let proxy = if proxy {
            format!("curl -H 'Host: web' http://{last}:{PORT_PROXY}/    # any service by its name\n  ")
        } else {
            String::new()
        };
        console.data(&format!(
            "\nReady after {:.1} s. Web UI: http://{first}:8500/ui/\n\n\
             Try, in another terminal:\n\n  \
             curl -X PUT -d '{{\"Name\": \"web\", \"Port\": 80}}' http://{first}:8500/v1/agent/service/register\n  \
             dig @{last} -p 8600 web.service.consul SRV\n  \
             {container}{proxy}{program} members --http-addr {last}:8500\n  \
             {program} status --http-addr {last}:8500\n  \
             {program} explain web --http-addr {last}:8500\n\n\
             {remote}Ctrl-C stops the cluster.\n",
            after.as_secs_f64()
        ))
    }
}
