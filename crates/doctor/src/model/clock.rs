//! Checks that the clock is synchronised by NTP, and measures its skew against other machines.

use super::{Check, Finding};

pub const NAME: &str = "clock";
/// Maximum tolerated clock skew, in seconds. HTTP dates have a resolution of one second, and responses take
/// time.
const DIFFERENCE_SECONDS_MAX: i64 = 5;
/// Turns on the machine's NTP client.
const FIX: &str = "timedatectl set-ntp true";

/// The clock of another machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoteClock {
    /// The machine's name or URL.
    pub name: String,
    /// How many seconds our clock is ahead of it.
    pub ahead_seconds: i64,
}

/// Inputs to the clock check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    /// Whether the kernel's clock is synchronised, or the reason why that is unknown.
    pub synchronised: Result<bool, String>,
    /// Whether this is a container, which shares the host's clock and cannot set it.
    pub container: bool,
    pub others: Vec<RemoteClock>,
}

/// Reports clock skew and an unsynchronised clock.
pub fn judge(facts: &Facts) -> Check {
    let mut findings = Vec::new();
    for other in facts.others.iter().filter(|other| other.ahead_seconds.abs() > DIFFERENCE_SECONDS_MAX) {
        let way = if other.ahead_seconds > 0 { "ahead of" } else { "behind" };
        findings.push(Finding::error(
            format!("the clock is {} s {way} that of {}", other.ahead_seconds.abs(), other.name),
            "one of the two machines has a wrong clock; certificates may seem invalid, and logs cannot be compared",
            FIX,
        ));
    }
    let check = match &facts.synchronised {
        _ if facts.container => Check::of(NAME, findings)
            .but_not("clock synchronisation: a container shares the host's clock; run this on the host"),
        Ok(true) => Check::of(NAME, findings),
        Ok(false) => {
            findings.push(Finding::warning(
                "the clock is not synchronised",
                "no NTP client is running, or it has not reached its servers yet",
                FIX,
            ));
            Check::of(NAME, findings)
        }
        Err(why) => Check::of(NAME, findings).but_not(format!("clock synchronisation: {why}")),
    };
    if facts.others.is_empty() {
        return check.but_not("clock skew: no etcd on another machine reported its time");
    }
    check
}

#[cfg(test)]
mod tests {
    use super::{Facts, RemoteClock, judge};
    use crate::model::Level;

    fn facts(ahead_seconds: i64) -> Facts {
        let other = RemoteClock { name: "http://10.0.0.2:2379".to_owned(), ahead_seconds };
        Facts { synchronised: Ok(true), container: false, others: vec![other] }
    }

    #[test]
    fn tolerates_small_skew() {
        assert!(judge(&facts(-2)).is_fine());
    }

    #[test]
    fn large_skew_is_an_error_that_names_the_other_machine() {
        let found = judge(&facts(90));
        assert_eq!(found.findings[0].level, Level::Error);
        assert_eq!(found.findings[0].symptom, "the clock is 90 s ahead of that of http://10.0.0.2:2379");
        assert!(judge(&facts(-6)).findings[0].symptom.contains("6 s behind"));
    }

    #[test]
    fn an_unsynchronised_clock_is_a_warning_except_in_a_container() {
        let found = judge(&Facts { synchronised: Ok(false), ..facts(0) });
        assert_eq!(
            (found.findings[0].level, &*found.findings[0].fix),
            (Level::Warning, "timedatectl set-ntp true")
        );
        let found = judge(&Facts { synchronised: Ok(false), container: true, ..facts(0) });
        assert!(found.findings.is_empty() && found.not_checked[0].contains("container"), "{found:?}");
    }

    #[test]
    fn missing_facts_are_reported_as_not_checked() {
        let found =
            judge(&Facts { synchronised: Err("no timedatectl".to_owned()), others: Vec::new(), ..facts(0) });
        assert_eq!((found.findings.len(), found.not_checked.len()), (0, 2));
    }
}
