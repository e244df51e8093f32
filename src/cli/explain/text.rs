//! Renders an explanation for the terminal. Names and check output are untrusted, so control characters are
//! escaped.

use corediscover_dns::explain::{Explanation, Link, State};
use corediscover_doctor::status::instances::title;

use crate::cli::table::visible;

/// Maximum number of lines of check output that are shown.
const OUTPUT_LINES_MAX: usize = 5;

/// Renders a summary line, one line for each healthy instance, and a block for each instance with a problem.
pub(super) fn text(explanation: &Explanation) -> String {
    let mut lines = vec![explanation.summary.clone()];
    if let Some(dns) = &explanation.dns {
        if dns.records.is_empty() {
            lines.push(format!("{} {}: {}, no records", dns.name, dns.kind, dns.code));
        }
        lines.extend(dns.records.iter().cloned());
    }
    for chain in &explanation.chains {
        if chain.links.iter().all(|link| link.state == State::Fine) {
            lines.push(format!("ok: {}", title(chain)));
            continue;
        }
        lines.push(String::new());
        lines.push(format!("{}:", title(chain)));
        lines.extend(chain.links.iter().flat_map(link));
    }
    if explanation.omitted > 0 {
        lines.push(format!("and {} more", explanation.omitted));
    }
    if !explanation.suggestions.is_empty() {
        lines.push(String::new());
    }
    let suggestions = explanation.suggestions.iter();
    lines.extend(suggestions.map(|meant| format!("did you mean `{}`? {}", meant.name, meant.why)));
    lines.iter().map(|line| visible(line) + "\n").collect()
}

fn link(link: &Link) -> Vec<String> {
    let state = match link.state {
        State::Fine => "ok",
        State::Doubtful => "warning",
        State::Missing => "missing",
    };
    let mut lines = vec![format!("  {state:<7}  {:<12}  {}", link.step, link.text)];
    lines.extend(link.output.lines().take(OUTPUT_LINES_MAX).map(|line| format!("    {line}")));
    if !link.remedy.is_empty() {
        lines.push(format!("    fix: {}", link.remedy));
    }
    lines
}

#[cfg(test)]
mod tests {
    use corediscover_dns::explain::{Chain, Explanation, Kind, Link, Lookup, Step, Suggestion};

    use super::text;

    #[test]
    fn healthy_instances_take_one_line_and_control_characters_are_escaped() {
        let whole = Chain {
            id: "web-1".to_owned(),
            node: "m1".to_owned(),
            address: "fd00::1".to_owned(),
            port: 80,
            in_dns: true,
            links: vec![Link::fine(Step::Dns, "clients get fd00::1")],
            ..Chain::default()
        };
        let check =
            Link::missing(Step::Check, "`up` is critical", "repair it").with_output("a\u{1b}[2J\nb\n");
        let broken = Chain { links: vec![check], port: 0, address: String::new(), ..whole.clone() };
        let explanation = Explanation {
            name: "web".to_owned(),
            kind: Kind::Service,
            subject: "web".to_owned(),
            summary: "`web`: 1 of 2 instances in DNS".to_owned(),
            dns: Some(Lookup {
                name: "web.service.consul.".to_owned(),
                kind: "A".to_owned(),
                code: "NOERROR".to_owned(),
                records: Vec::new(),
            }),
            chains: vec![broken, whole],
            omitted: 3,
            suggestions: vec![Suggestion { name: "x".to_owned(), why: "it is near".to_owned() }],
        };
        assert_eq!(
            text(&explanation),
            "`web`: 1 of 2 instances in DNS\n\
             web.service.consul. A: NOERROR, no records\n\
             \n\
             web-1 on m1:\n  \
               missing  check         `up` is critical\n    \
                 a\\u{1b}[2J\n    \
                 b\n    \
                 fix: repair it\n\
             ok: web-1 on m1, [fd00::1]:80\n\
             and 3 more\n\
             \n\
             did you mean `x`? it is near\n"
        );
    }
}
