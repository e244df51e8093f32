//! Checks the keys of a configuration file against the table of known keys, and collects the problems.

use corediscover_base::configuration::item::{Converted, Item};
use corediscover_base::configuration::table::{Keys, Row, Support, find};

/// The errors and ineffective keys found in a file.
#[derive(Default)]
pub(super) struct Diagnostics {
    /// Errors with their line numbers.
    pub(super) errors: Vec<(usize, String)>,
    pub(super) without_effect: Vec<&'static str>,
}

impl Diagnostics {
    /// Walks the keys of a group and passes the supported ones to `take`.
    pub(super) fn read<'a>(
        &mut self,
        keys: Keys,
        group: &str,
        item: Item<'a>,
        take: &mut dyn FnMut(&'static str, Item<'a>) -> Converted<()>,
    ) {
        let members = match item.members() {
            Ok(members) => members,
            Err(wrong) => return self.errors.push((item.line(), format!("{group}: {wrong}"))),
        };
        for (written, item) in members {
            let key = if group.is_empty() { written.to_owned() } else { format!("{group}.{written}") };
            let taken = match find(keys, &key) {
                Row::Unknown => Err(format!("invalid config key {key}")),
                // The syntax of consul-template before 0.19.
                Row::Group if key == "consul" && item.value.is_string() => take("consul.address", item),
                Row::Group => {
                    self.read(keys, &key, item, take);
                    Ok(())
                }
                Row::Key(name, Support::Works) => {
                    take(name, item).map_err(|wrong| format!("{name}: {wrong}"))
                }
                Row::Key(_, _) if !item.asks_for_something() => Ok(()),
                Row::Key(name, Support::NoEffect) => {
                    self.without_effect.push(name);
                    Ok(())
                }
                Row::Key(name, Support::NotSupported(reason)) => {
                    Err(format!("{name} is not supported: {reason}"))
                }
            };
            if let Err(error) = taken {
                self.errors.push((item.line(), error));
            }
        }
    }
}
