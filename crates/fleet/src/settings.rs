//! The part of `fleet apply` that reads and changes the settings of one machine.

use std::time::Duration;

use corediscover_host::hint::{WithHint as _, advise};
use corediscover_provision::model::in_force::{DROP_IN, FILE, InForce, NEW_FILE, READING_UNITS, drop_in};
use corediscover_provision::model::units::AGENT;
use corediscover_scheduler::unmanaged::SYSTEM;

use super::Machine;
use crate::model::settings::{SCRIPT, State};

/// Mode of the settings file and the drop-ins. They have no secrets, and the units' users must be able to read them.
pub(super) const MODE: &str = "0644";
pub(super) const CHANGE_SCRIPT: &str = include_str!("scripts/change-settings.sh");

impl Machine {
    /// Reads the settings that the machine runs with, without changing anything.
    ///
    /// # Errors
    /// If the settings of this machine cannot be changed.
    pub fn settings(&self) -> anyhow::Result<State> {
        self.check_root()?;
        let output = self
            .connection
            .look(&self.words_as_root(&["sh", "-c", SCRIPT]))?
            .expect_success("reading the machine's settings")?;
        let state = State::read(&output).map_err(|error| {
            advise(error.into(), "fix this or leave this machine out; nothing was changed")
        })?;
        self.check_release(&state.program)?;
        Ok(state)
    }

    /// Writes the settings file, and configures the units to read it when they start. Returns whether anything changed.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn put_settings(&self, settings: &InForce) -> anyhow::Result<bool> {
        // Write the file first. Without it, a unit that starts in the meantime would use its flags.
        let mut changed = self.put_file_if_other(FILE, self.settings_text(settings).as_bytes(), MODE)?;
        changed |= self.put_drop_ins()?;
        if changed {
            self.systemctl(&["daemon-reload"], &[])?;
        }
        Ok(changed)
    }

    /// Formats the settings file. It keeps the `secure: false` of `fleet secure --undo`, which overrides the unit's flag.
    fn settings_text(&self, settings: &InForce) -> String {
        let is_undone = !settings.secure && self.survey.settings.secure == Some(false);
        settings.text() + if is_undone { "secure: false\n" } else { "" }
    }

    pub(super) fn put_drop_in(&self, unit: &str) -> anyhow::Result<bool> {
        self.put_file_if_other(&format!("{SYSTEM}/{unit}.d/{DROP_IN}"), drop_in().as_bytes(), MODE)
    }

    fn put_drop_ins(&self) -> anyhow::Result<bool> {
        let mut changed = false;
        for unit in READING_UNITS {
            changed |= self.put_drop_in(unit)?;
        }
        Ok(changed)
    }

    /// Writes new settings and restarts the agent and the given units. Waits up to `limit` for the agent and
    /// the units in the first list, but not for those in the second.
    ///
    /// # Errors
    /// If a file cannot be written, or one of the units does not start.
    pub fn change_settings(
        &self,
        settings: &InForce,
        [first, later]: &[Vec<&str>; 2],
        limit: Duration,
    ) -> anyhow::Result<()> {
        self.put_file(NEW_FILE, self.settings_text(settings).as_bytes(), MODE)?;
        // A unit that starts before the file exists uses its flags.
        self.put_drop_ins()?;
        let later = later.join(" ");
        let mut words = vec!["sh", "-c", CHANGE_SCRIPT, "sh", NEW_FILE, FILE, &later, AGENT];
        words.extend(first.iter().copied());
        let output = self.connection.run_within(&self.words_as_root(&words), &[], Some(limit))?;
        output
            .expect_success("the restart")
            .map(|_| ())
            .hint("`journalctl -u 'corediscover-*'` on that machine shows the units' logs")
    }
}
