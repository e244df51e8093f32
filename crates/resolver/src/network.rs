//! Runs code in a container's network namespace, or in a new empty one.

use std::fs::File;
use std::os::fd::AsFd as _;
use std::path::Path;

use anyhow::Context as _;
use corediscover_host::hint::WithHint as _;
use nix::sched::{CloneFlags, unshare};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// The network namespace of the current thread.
const OWN: &str = "/proc/thread-self/ns/net";

/// A network namespace. The kernel keeps it as long as this value or a process uses it.
#[derive(Debug)]
pub(super) struct Namespace(File);

impl Namespace {
    /// Opens the namespace of a process.
    pub(super) fn open(path: &Path) -> anyhow::Result<Self> {
        File::open(path).with_context(|| format!("cannot open {}", path.display())).map(Self)
    }

    /// Creates a namespace that only has a loopback interface, which is down.
    pub(super) fn empty() -> anyhow::Result<Self> {
        on_a_thread(|| {
            unshare(CloneFlags::CLONE_NEWNET)
                .context("cannot create a network namespace")
                .hint("run this as root; a systemd unit needs CAP_SYS_ADMIN and RestrictNamespaces=net")?;
            Self::open(Path::new(OWN))
        })
    }

    /// Runs a call inside the namespace and returns its result. Programs that it starts run there too.
    pub(super) fn within<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let network =
            self.0.try_clone().context("cannot duplicate the handle of the container's network namespace")?;
        on_a_thread(move || {
            move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))
                .context("cannot enter the container's network namespace")
                .hint("run this as root")?;
            call()
        })
    }
}

/// Runs the call on its own thread, because entering a namespace affects the whole thread.
fn on_a_thread<T: Send + 'static>(
    call: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    let thread = std::thread::Builder::new()
        .name("inside".to_owned())
        .spawn(call)
        .context("cannot start a thread for the container's network")?;
    thread.join().map_err(|_| anyhow::anyhow!("the thread in the container's network panicked"))?
}
