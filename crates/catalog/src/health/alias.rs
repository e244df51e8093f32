//! Alias checks, which mirror the health of another service or node.

use std::sync::Arc;

use crate::state::{Check, Status};

/// Computes the result of an alias check, with Consul's messages. `checks` are those of the aliased service
/// and its node. `node` is empty for the local node.
pub fn alias_result<'a>(
    node: &str,
    service: &str,
    exists: bool,
    checks: impl IntoIterator<Item = &'a Arc<Check>>,
) -> (Status, String) {
    if !exists {
        return (Status::Critical, format!("Service {service} could not be found on node {node}"));
    }
    let worst =
        checks.into_iter().reduce(|worst, check| if check.status > worst.status { check } else { worst });
    match worst {
        None => (Status::Passing, "No checks found.".to_owned()),
        Some(check) if check.status == Status::Passing => (Status::Passing, "All checks passing.".to_owned()),
        Some(check) => (check.status, format!("Aliased check {:?} failing: {}", check.name, check.output)),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::alias_result;
    use crate::state::{Check, Status};

    #[test]
    fn alias_takes_the_status_of_the_worst_check_and_names_it() {
        let check = |name: &str, status| {
            Arc::new(Check { name: name.to_owned(), status, output: "why".to_owned(), ..Check::default() })
        };
        let (fine, slow) = (check("fine", Status::Passing), check("db's", Status::Warning));
        let (dead, gone) = (check("dead", Status::Critical), check("gone", Status::Critical));
        for (checks, status, output) in [
            (vec![], Status::Passing, "No checks found."),
            (vec![&fine], Status::Passing, "All checks passing."),
            (vec![&fine, &slow], Status::Warning, "Aliased check \"db's\" failing: why"),
            (vec![&slow, &dead, &fine, &gone], Status::Critical, "Aliased check \"dead\" failing: why"),
        ] {
            assert_eq!(alias_result("", "web", true, checks), (status, output.to_owned()));
        }
        let missing = "Service web could not be found on node m2".to_owned();
        assert_eq!(alias_result("m2", "web", false, [&fine]), (Status::Critical, missing));
    }
}
