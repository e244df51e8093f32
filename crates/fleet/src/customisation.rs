//! Reads the changes that an operator has made to corediscover's units on a machine.

use corediscover_doctor::model::proxy_exposure::ProxyCommand;
use corediscover_provision::model::proxy::PROXY;

use super::Machine;
use crate::model::formation::Customisation;

/// Prints [`Customisation::additions`]. The names of our own drop-ins begin with `corediscover-`.
const ADDITIONS_SCRIPT: &str = r#"for file in /etc/systemd/system/corediscover-*.service.d/*.conf; do
  case ${file##*/} in corediscover-*) ;; *) [ -e "$file" ] && echo "$file" ;; esac
done
for unit in corediscover-template.service corediscover-reboot.service; do
  [ -L /etc/systemd/system/multi-user.target.wants/$unit ] && echo $unit
done
exit 0"#;

impl Machine {
    /// Reads the command of the machine's proxy; `None` if it has no such unit.
    ///
    /// # Errors
    /// If the connection is lost.
    pub fn proxy_command(&self) -> anyhow::Result<Option<ProxyCommand>> {
        Ok(ProxyCommand::of(&[&self.connection.look(&["systemctl", "cat", PROXY])?.text()]))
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
