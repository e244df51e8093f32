//! Writes the request to the webhook. Names and the output of checks stay plain text in every format.

use std::time::Duration;

use corediscover_base::count::{counted, roughly};
use corediscover_catalog::alerts::{Event, Format, Transition};
use serde::Serialize;

/// The number of the JSON format. It rises only if a field changes its meaning or disappears.
const VERSION: u32 = 1;
/// ntfy turns a message of more than 4,096 bytes into an attachment, and Slack recommends at most 4,000 characters.
pub const TEXT_BYTES_MAX: usize = 3500;
/// The part of the text that is kept for the title and the counts of omitted events.
const RESERVED_BYTES: usize = 400;
pub const JSON_EVENTS_MAX: usize = 100;

/// The cluster that sends a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    pub name: String,
    pub cluster_id: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    Test {
        open_problems: usize,
    },
    Events {
        /// The oldest event comes first.
        events: Vec<Event>,
        /// The number of earlier events that did not fit into the queue.
        dropped: u64,
    },
}

/// The headers and the body of a POST request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    pub headers: Vec<(&'static str, String)>,
    pub body: Vec<u8>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct JsonBody<'a> {
    version: u32,
    cluster: &'a str,
    #[serde(rename = "ClusterID")]
    cluster_id: &'a str,
    test: bool,
    title: &'a str,
    text: &'a str,
    events: &'a [&'a Event],
    omitted: u64,
}

#[derive(Serialize)]
struct SlackBody {
    text: String,
    mrkdwn: bool,
    unfurl_links: bool,
    unfurl_media: bool,
}

impl Content {
    /// The events by kind, so that a storm cannot push out its cause. The events of one problem keep their order.
    fn events(&self) -> Vec<&Event> {
        let Self::Events { events, .. } = self else { return Vec::new() };
        let mut events: Vec<&Event> = events.iter().collect();
        events.sort_by_key(|event| event.problem.kind);
        events
    }

    fn count(&self, transition: Transition) -> usize {
        self.events().iter().filter(|event| event.transition == transition).count()
    }

    fn dropped(&self) -> u64 {
        if let Self::Events { dropped, .. } = self { *dropped } else { 0 }
    }

    /// The title has no name of a problem, so it is safe in a header.
    fn title(&self, origin: &Origin) -> String {
        let summary = match (self.count(Transition::Started), self.count(Transition::Resolved)) {
            (0, 0) => "test".to_owned(),
            (started, 0) => counted(started, "new problem"),
            (0, resolved) => format!("{} resolved", counted(resolved, "problem")),
            (started, resolved) => format!("{}, {resolved} resolved", counted(started, "new problem")),
        };
        format!("corediscover {}: {summary}", origin.name)
    }

    fn text(&self, escape: fn(&str) -> String) -> String {
        if let Self::Test { open_problems } = self {
            return format!(
                "Alerts arrive here. The cluster has {}.",
                counted(open_problems, "open problem")
            );
        }
        let events = self.events();
        let (mut lines, mut left) = (Vec::new(), TEXT_BYTES_MAX - RESERVED_BYTES);
        let mut take = |text: String| {
            let text = escape(&text);
            left = left.checked_sub(text.len() + 1)?;
            Some(text)
        };
        // All headlines take precedence over the details of any event.
        lines.extend(events.iter().map_while(|event| take(headline(event))));
        for (line, event) in
            lines.iter_mut().zip(&events).filter(|(_, event)| event.transition == Transition::Started)
        {
            line.extend(take(format!("\n  {}\n  fix: {}", event.problem.cause, event.problem.fix)));
        }
        if events.len() > lines.len() {
            let more = events.len() - lines.len();
            lines.push(format!("and {more} more; corediscover alerts status lists the open problems"));
        }
        if self.dropped() > 0 {
            lines.push(format!(
                "The queue was full, and has dropped {}",
                counted(self.dropped(), "earlier event")
            ));
        }
        lines.join("\n")
    }

    pub fn request(&self, format: Format, origin: &Origin) -> serde_json::Result<Request> {
        let title = self.title(origin);
        let json = |body| Request { headers: vec![("Content-Type", "application/json".to_owned())], body };
        match format {
            Format::Json => {
                let events = self.events();
                let (listed, omitted) = events.split_at(events.len().min(JSON_EVENTS_MAX));
                let body = JsonBody {
                    version: VERSION,
                    cluster: &origin.name,
                    cluster_id: &origin.cluster_id,
                    test: matches!(self, Self::Test { .. }),
                    title: &title,
                    text: &self.text(str::to_owned),
                    events: listed,
                    omitted: self.dropped() + omitted.len() as u64,
                };
                serde_json::to_vec(&body).map(json)
            }
            Format::Slack => {
                let text = format!("{}\n{}", escape_for_slack(&title), self.text(escape_for_slack));
                serde_json::to_vec(&SlackBody {
                    text,
                    mrkdwn: false,
                    unfurl_links: false,
                    unfurl_media: false,
                })
                .map(json)
            }
            Format::Ntfy => {
                let is_bad = self.count(Transition::Started) > 0;
                let (priority, tag) =
                    if is_bad { ("high", "warning") } else { ("default", "white_check_mark") };
                let headers = vec![
                    ("Content-Type", "text/plain; charset=utf-8".to_owned()),
                    ("X-Title", title),
                    ("X-Priority", priority.to_owned()),
                    ("X-Tags", tag.to_owned()),
                ];
                Ok(Request { headers, body: self.text(str::to_owned).into_bytes() })
            }
        }
    }
}

fn headline(Event { transition, time, problem }: &Event) -> String {
    match transition {
        Transition::Started => format!("Problem: {}", problem.message),
        Transition::Resolved => {
            let length = roughly(Duration::from_secs((time - problem.since).max(1).unsigned_abs()));
            format!("Resolved after {length}: {}", problem.message)
        }
    }
}

/// Slack's links and mentions are in angle brackets. Services that imitate Slack also act on a bare `@channel`, which a
/// zero-width space prevents. The `@` within a unit's name stays as it is, so that a fix can be copied.
fn escape_for_slack(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    let mut escaped = String::with_capacity(text.len());
    for (position, character) in text.char_indices() {
        escaped.push(character);
        if character == '@' {
            let is_in_word = text[..position].ends_with(char::is_alphanumeric);
            let is_broadcast = ["everyone", "here"].iter().any(|name| text[position + 1..].starts_with(name));
            escaped.extend((!is_in_word || is_broadcast).then_some('\u{200b}'));
        }
    }
    escaped
}
