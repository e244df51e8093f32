//! Detects containers that are being stopped but still run. Docker has no state for this, only the `kill`
//! event.

use std::collections::HashMap;
use std::time::Duration;

use bollard::models::EventMessage;
use nix::sys::signal::Signal;
use tokio::time::Instant;

/// How long a container counts as stopping. `docker stop` kills a container that does not exit, so one that
/// runs for longer received the signal for another reason.
const STOPPING_TIME_MAX: Duration = Duration::from_mins(10);
/// The number of SIGRTMIN on Linux in glibc and musl programs, which Docker uses too.
const FIRST_REAL_TIME_SIGNAL: i32 = 34;

/// The last signal that each running container received through Docker, keyed by container id.
#[derive(Default)]
pub(super) struct Signals(HashMap<String, (i32, Instant)>);

impl Signals {
    pub(super) fn note(&mut self, event: &EventMessage) {
        let Some(actor) = &event.actor else { return };
        let Some(id) = &actor.id else { return };
        match event.action.as_deref() {
            Some("kill") => {
                // Podman does not report which signal was sent.
                let signal = actor.attributes.as_ref().and_then(|all| all.get("signal")?.parse().ok());
                if let Some(signal) = signal {
                    self.0.insert(id.clone(), (signal, Instant::now()));
                }
            }
            Some("die" | "start" | "destroy") => {
                self.0.remove(id);
            }
            _ => {}
        }
    }

    /// Whether the container has received its stop signal: the image's `STOPSIGNAL`, or else SIGTERM.
    pub(super) fn got_stop_signal(&self, id: &str, stop_signal: Option<&str>) -> bool {
        let expected = stop_signal.and_then(number).unwrap_or(Signal::SIGTERM as i32);
        self.0.get(id).is_some_and(|(signal, at)| *signal == expected && at.elapsed() < STOPPING_TIME_MAX)
    }
}

/// Parses a signal in `STOPSIGNAL` syntax: `SIGQUIT`, `QUIT`, `3` or `SIGRTMIN+3`.
fn number(text: &str) -> Option<i32> {
    let name = text.trim().to_ascii_uppercase();
    if let Ok(number) = name.parse() {
        return Some(number);
    }
    let name = name.strip_prefix("SIG").unwrap_or(&name);
    if let Some(offset) = name.strip_prefix("RTMIN") {
        let offset: i32 = if offset.is_empty() { 0 } else { offset.parse().ok()? };
        return FIRST_REAL_TIME_SIGNAL.checked_add(offset);
    }
    format!("SIG{name}").parse::<Signal>().ok().map(|signal| signal as i32)
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use bollard::models::{EventActor, EventMessage};

    use super::{Signals, number};

    fn event(action: &str, signal: &str) -> EventMessage {
        let attributes = HashMap::from([("signal".to_owned(), signal.to_owned())]);
        let actor = EventActor { id: Some("web".to_owned()), attributes: Some(attributes) };
        EventMessage { action: Some(action.to_owned()), actor: Some(actor), ..EventMessage::default() }
    }

    #[test]
    fn container_is_stopping_between_its_stop_signal_and_its_exit() {
        let mut signals = Signals::default();
        signals.note(&event("kill", "1"));
        assert!(!signals.got_stop_signal("web", None), "SIGHUP makes many programs reload");
        signals.note(&event("kill", "15"));
        assert!(signals.got_stop_signal("web", None) && signals.got_stop_signal("web", Some("SIGTERM")));
        assert!(!signals.got_stop_signal("web", Some("SIGQUIT")) && !signals.got_stop_signal("other", None));
        signals.note(&event("die", ""));
        assert!(!signals.got_stop_signal("web", None));
    }

    #[test]
    fn parses_stopsignal_names_and_numbers() {
        for (text, wanted) in [
            ("SIGQUIT", Some(3)),
            ("quit", Some(3)),
            ("28", Some(28)),
            ("SIGRTMIN+3", Some(37)),
            ("SIGRTMIN", Some(34)),
            ("SIGRTMIN+2147483647", None),
            ("never", None),
        ] {
            assert_eq!(number(text), wanted, "{text}");
        }
    }
}
