//! Selects the journal entries of units and of all instances of templates.

use std::collections::BTreeSet;

use corediscover_base::unit_file::template_of;
use corediscover_base::unit_name::is_template;

/// Keeps the command within the 32 KiB that an SSH request can hold.
const KNOWN_BYTES_MAX: usize = 20 << 10;
/// The length of the two matches of a unit without its name, including quotes and separators.
const MATCH_BYTES: usize = 48;

/// Whether `name` is the unit itself or its template.
pub(crate) fn selects(name: &str, unit: &str) -> bool {
    name == unit || template_of(unit).is_some_and(|template| template == name)
}

/// The arguments of journalctl for past entries.
pub(crate) fn for_backlog(names: &[String]) -> Vec<String> {
    let templates = names.iter().filter(|name| is_template(name));
    let patterns = templates.map(|name| name.replace("@.", "@*."));
    // journalctl fails if it has only patterns and none matches, so the templates' own names stay in the list.
    names.iter().cloned().chain(patterns).map(|name| format!("--unit={name}")).collect()
}

/// The arguments of journalctl for future entries. They match more than `names`, so the reader must filter.
///
/// journalctl expands a pattern only when it starts. Later instances are therefore matched by their template's
/// default slice, and systemd's messages about them by its process ID. The `known` units may be in any slice, so
/// they are listed too, as far as they fit.
pub(crate) fn for_following(names: &[String], known: &BTreeSet<String>) -> Vec<String> {
    let mut words = vec!["_PID=1".to_owned()];
    let mut bytes = 0;
    let fitting = known.iter().take_while(|name| {
        bytes += MATCH_BYTES + 2 * name.len();
        bytes <= KNOWN_BYTES_MAX
    });
    for name in names.iter().chain(fitting).collect::<BTreeSet<_>>() {
        let matches = match name.split_once("@.") {
            Some((prefix, _)) => {
                let escaped = prefix.replace('\\', r"\x5c").replace('-', r"\x2d");
                vec![format!("_SYSTEMD_SLICE=system-{escaped}.slice")]
            }
            None => vec![format!("_SYSTEMD_UNIT={name}"), format!("COREDUMP_UNIT={name}")],
        };
        words.extend(matches.into_iter().flat_map(|word| ["+".to_owned(), word]));
    }
    words
}

#[cfg(test)]
mod tests {
    use corediscover_base::shell::command_line;

    use super::{for_backlog, for_following, selects};

    #[test]
    fn template_selects_its_past_and_future_instances() {
        let names = ["a-b@.service".to_owned()];
        assert_eq!(for_backlog(&names), ["--unit=a-b@.service", "--unit=a-b@*.service"]);
        assert_eq!(
            for_following(&names, &[].into()).join(" "),
            r"_PID=1 + _SYSTEMD_SLICE=system-a\x2db.slice"
        );
        assert!(selects(&names[0], "a-b@1.service"));
        assert!(!selects(&names[0], "a-b@1.timer") && !selects("a@1.service", "a@10.service"));
    }

    #[test]
    fn thousands_of_instances_fit_into_one_ssh_request() {
        let known = (0..4096).map(|number| format!("web@{number}.service")).collect();
        let line = command_line(&for_following(&["web@.service".to_owned()], &known));
        assert!(line.len() < 30_000 && line.contains("_SYSTEMD_SLICE=system-web.slice"), "{line}");
    }
}
