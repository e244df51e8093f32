//! A webhook that the machines of a network can reach.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use serde_json::Value;

use crate::deployments::project::Project;
use crate::machines::{Network, TIMEOUT};
use crate::wait::until_ok;

/// The events that have arrived, each as `TRANSITION MESSAGE: CAUSE`.
pub(super) struct Webhook(Arc<Mutex<Vec<String>>>);

impl Webhook {
    /// Starts the receiver, and sets the cluster's alerts. The machines share the host's disk, whose usage must not matter.
    pub(super) fn set(network: &Network, project: &Project) -> Self {
        let listener = TcpListener::bind((network.host(), 0)).unwrap();
        let (url, events) =
            (format!("http://{}/", listener.local_addr().unwrap()), Arc::<Mutex<_>>::default());
        let received = events.clone();
        std::thread::spawn(move || {
            listener.incoming().flatten().for_each(|stream| drop(receive(&stream, &received)));
        });
        project.run(&format!(
            "echo {url} | env -u COREDISCOVER_MACHINES corediscover alerts set --cluster default --webhook-file - --delay 10s \
             --disk-percent 100"
        ));
        events.lock().unwrap().clear();
        Self(events)
    }

    pub(super) fn events(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }

    /// Waits for an event that begins with `start`, and returns it.
    #[track_caller]
    pub(super) fn wait_for(&self, start: &str) -> String {
        until_ok(TIMEOUT, || {
            let events = self.events();
            let found = events.iter().find(|event| event.starts_with(start)).cloned();
            found.ok_or_else(|| format!("no event begins with `{start}`: {events:#?}"))
        })
    }
}

fn receive(stream: &TcpStream, events: &Mutex<Vec<String>>) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream);
    let head: Vec<String> =
        (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body)?;
    for event in serde_json::from_slice::<Value>(&body)?["Events"].as_array().into_iter().flatten() {
        let [transition, message, cause] =
            [&event["Transition"], &event["Problem"]["Message"], &event["Problem"]["Cause"]]
                .map(|field| field.as_str().unwrap_or_default());
        events.lock().unwrap().push(format!("{transition} {message}: {cause}"));
    }
    write!(reader.get_mut(), "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n")
}
