//! Reads the changes that an operator has made to corediscover's units on a machine, and adds our own drop-ins.

use corediscover_doctor::model::proxy_exposure::ProxyCommand;
use corediscover_provision::model::proxy::{IPV6_KEY, ONLY_ROUTES_DROP_IN, PROXY, only_routes_drop_in};
use corediscover_scheduler::unmanaged::SYSTEM;

use super::Machine;
use crate::model::formation::Customisation;
use crate::model::membership::View;
use crate::model::waiting_proxy;

const ADDITIONS_SCRIPT: &str = include_str!("scripts/list-additions.sh");

impl Machine {
    /// Reads the command of the machine's proxy; `None` if it has no such unit.
    ///
    /// # Errors
    /// If the connection is lost.
    pub fn proxy_command(&self) -> anyhow::Result<Option<ProxyCommand>> {
        Ok(ProxyCommand::of(&[&self.connection.look(&["systemctl", "cat", PROXY])?.text()]))
    }

    /// Makes the machine's future proxy derive no routes from the names of services.
    pub(crate) fn restrict_proxy(&self) -> anyhow::Result<()> {
        let path = format!("{SYSTEM}/{PROXY}.d/{ONLY_ROUTES_DROP_IN}");
        self.put_file_if_other(&path, only_routes_drop_in().as_bytes(), "0644").map(drop)
    }

    /// Whether `--apps` has set up the machine.
    pub(crate) fn has_restricted_proxy(&self) -> anyhow::Result<bool> {
        let path = format!("{SYSTEM}/{PROXY}.d/{ONLY_ROUTES_DROP_IN}");
        Ok(self.run_as_root(&["test", "-e", &path], &[])?.code == 0)
    }

    /// The container of Compose that has one of the proxy's ports.
    pub(crate) fn compose_port_holder(&self) -> anyhow::Result<Option<String>> {
        let list = [
            "docker",
            "ps",
            "--filter=label=com.docker.compose.config-hash",
            "--format={{.Names}} {{.Ports}}",
        ];
        Ok(waiting_proxy::holder(&self.run_as_root(&list, &[])?.text()).map(str::to_owned))
    }

    /// Lets a new proxy wait while a container of Compose has one of its ports, and releases it when none has.
    /// Returns a note for the operator if it waits.
    pub(crate) fn defer_proxy(&self, is_new: bool) -> anyhow::Result<Option<String>> {
        let is_waiting = self.is_proxy_waiting()?;
        if !is_new && !is_waiting {
            return Ok(None);
        }
        if let Some(container) = self.compose_port_holder()? {
            self.put_file_if_other(waiting_proxy::DROP_IN, waiting_proxy::drop_in().as_bytes(), "0644")?;
            return Ok(Some(format!(
                "the proxy waits, because Compose's container {container} has port 80 or 443. `corediscover deploy --adopt` \
                 starts it, and so does this command once the port is free"
            )));
        }
        if is_waiting {
            self.run_as_root(&["rm", waiting_proxy::DROP_IN], &[])?.expect_success("releasing the proxy")?;
            self.systemctl(&["daemon-reload"], &[])?;
        }
        if is_waiting && !is_new {
            self.systemctl(&["start"], &[PROXY])?;
        }
        Ok(None)
    }

    /// Makes all proxies of the machine's cluster listen on IPv6, unless the operator has decided otherwise.
    pub(crate) fn enable_proxy_ipv6(&self) -> anyhow::Result<()> {
        let script = r#""$1" kv get "$2" >/dev/null 2>&1 || "$1" kv put "$2" true"#;
        let output = self.run_api_client(&["sh", "-c", script, "sh", self.program(), IPV6_KEY], &[])?;
        output.expect_success("turning on IPv6 for the proxy").map(drop)
    }

    /// Raises the number of servers from one to three, if `added` new members have given the cluster its third machine.
    /// Returns whether it has.
    pub(crate) fn add_servers(&self, added: usize) -> anyhow::Result<bool> {
        let view: View = serde_json::from_value(self.permitted_status()?).unwrap_or_default();
        let is_due = view.has_outgrown_its_server(added);
        if is_due {
            let output = self.run_api_client(&[self.program(), "operator", "servers", "set", "3"], &[])?;
            output.expect_success("setting the number of servers")?;
        }
        Ok(is_due)
    }

    /// Reads the operator's drop-ins and optional units.
    ///
    /// # Errors
    /// If the connection is lost.
    pub fn customisation(&self) -> anyhow::Result<Customisation> {
        let listed = self.connection.look(&self.words_as_root(&["sh", "-c", ADDITIONS_SCRIPT]))?;
        let additions = listed.expect_success("listing the drop-ins")?.lines().map(str::to_owned).collect();
        let has_proxy = self.survey.all_units().any(|unit| unit.name == PROXY);
        Ok(Customisation { additions, proxy: if has_proxy { self.proxy_command()? } else { None } })
    }
}
