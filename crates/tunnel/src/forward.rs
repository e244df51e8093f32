//! Joins the connections to a local port with those of a relay that runs [`crate::relay::serve_port`].

use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};

use corediscover_host::bounded::INPUT_BYTES_MAX;
use corediscover_host::console::Console;
use corediscover_host::hint;
use corediscover_host::runtime::block_on_this_thread;
use futures_util::{StreamExt as _, stream};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedReadHalf;
use tokio::sync::oneshot;

use crate::link::{Link, Tunnel, spawn_thread};
use crate::local_port::{LocalPort, Notify};
use crate::{message, socket};

/// Further warnings are dropped while the command's thread is busy.
const EVENTS_MAX: usize = 64;

/// The work that only the command's own thread can do.
enum Event {
    Note(String),
    Reconnect(SyncSender<anyhow::Result<Link>>),
    Failed(anyhow::Error),
}

/// A connection that the relay has made.
struct Opened {
    /// Keeps the relay running after it has been replaced.
    _link: Arc<Link>,
    download: Incoming,
    /// Receives the source of the upload. Until then, the client's bytes are untouched, so a failed attempt can be repeated.
    upload: oneshot::Sender<OwnedReadHalf>,
}

/// Forwards connections until the process ends, or the port fails. `reconnect` finds the port's new owner after the
/// link was lost or the owner has stopped.
pub fn run(
    port: LocalPort,
    link: Link,
    reconnect: &dyn Fn(&mut dyn Console) -> anyhow::Result<Link>,
    console: &mut dyn Console,
) -> anyhow::Error {
    let (events, received) = sync_channel(EVENTS_MAX);
    if let Err(error) = start(port, link, events) {
        return error;
    }
    for event in received {
        match event {
            Event::Note(text) => console.note(&text),
            Event::Reconnect(reply) => drop(reply.send(reconnect(console))),
            Event::Failed(error) => return error,
        }
    }
    anyhow::anyhow!("the local port was closed")
}

fn start(port: LocalPort, link: Link, events: SyncSender<Event>) -> anyhow::Result<()> {
    let (requests, notes) = (events.clone(), events.clone());
    let tunnel = Arc::new(Tunnel::new(link, move || {
        let (reply, link) = sync_channel(1);
        requests.send(Event::Reconnect(reply)).ok();
        link.recv()?
    }));
    let notify: Notify = Arc::new(move |text| drop(notes.try_send(Event::Note(text))));
    spawn_thread("forward", move || {
        let handle = |client| join(client, Arc::clone(&tunnel), Arc::clone(&notify));
        let Err(error) = block_on_this_thread(port.serve(&notify, handle));
        events.send(Event::Failed(error)).ok();
    })
}

async fn join(client: TcpStream, tunnel: Arc<Tunnel>, notify: Notify) {
    match open(&tunnel).await {
        Ok(opened) => {
            let (reader, writer) = client.into_split();
            // If the link has just been lost, the download reports that.
            opened.upload.send(reader).ok();
            socket::write(opened.download, writer).await;
        }
        Err(error) => notify(format!("warning: a connection was not forwarded: {}", hint::answer(&error))),
    }
}

async fn open(tunnel: &Tunnel) -> anyhow::Result<Opened> {
    let mut may_repeat = true;
    loop {
        let link = tunnel.link().await?;
        let (upload, source) = oneshot::channel();
        let frames =
            stream::once(source).flat_map(|reader| stream::iter(reader.map(socket::frames)).flatten());
        let error = match link.send(Request::post("/").body(StreamBody::new(frames).boxed_unsync())?).await {
            Ok(response) if response.status() == StatusCode::OK => {
                return Ok(Opened { _link: link, download: response.into_body(), upload });
            }
            Ok(response) => {
                let is_gone = response.status() == StatusCode::GONE;
                let answer = message::collect(response.into_body(), INPUT_BYTES_MAX).await?;
                let error = message::error_of(&String::from_utf8_lossy(&answer));
                if !is_gone {
                    return Err(error);
                }
                error
            }
            Err(error) => error,
        };
        if !std::mem::take(&mut may_repeat) {
            return Err(error);
        }
        tunnel.discard(&link).await;
    }
}
