//! An image of Debian's Redis, and a client that notices a lost write.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use super::{FILES, Workstation};
use crate::machines::{Machine, TIMEOUT};

/// Nothing listens on this port, so no machine can pull the image.
pub(super) const IMAGE: &str = "127.0.0.1:1/corediscover-test-redis:1";
pub(super) const PASSWORD: &str = "redis-secret-7731";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(20);

/// Redis runs as another user than root, as in its official image.
pub(super) fn build_image(operator: &Workstation) {
    operator.run(&format!(
        "mkdir -p root/bin; install -d -o 999 -g 999 -m 700 root/data
        cp /usr/bin/redis-server /usr/bin/redis-cli /bin/busybox root/bin
        for name in sh cat echo tty; do ln -s busybox root/bin/$name; done
        ldd /usr/bin/redis-server /usr/bin/redis-cli | grep -o '/[^ ]*lib[^ ]*\\|/lib[^ ]*' | sort -u |
          xargs cp --dereference --parents -t root
        tar -C root -c . | docker import --change 'USER 999' - {IMAGE}"
    ));
}

pub(super) fn unit() -> String {
    format!(
        "[Unit]\nAfter=docker.service\n[Service]\nExecStartPre=-docker rm -f db\n\
         ExecStart=docker run --rm --name db -p 6379:6379 -v dbdata:/data -v /srv/db/uploads:/uploads \
         --env-file {FILES}/%n/db.env -v {FILES}/%n/redis.conf:/redis.conf:ro {IMAGE} redis-server /redis.conf\n\
         ExecStop=docker stop db\n\
         [X-Fleet]\nPinned=true\nReserveMemory=64M\nAttachFile=db.env\nAttachFile=redis.conf mode=0400 owner=999\n"
    )
}

/// Increments a key on whichever machine responds. A lost write or a second database would repeat a value.
pub(super) struct Counter {
    /// The address that has acknowledged each write.
    writes: Receiver<String>,
    /// The thread ends when this is dropped.
    stop: Sender<()>,
    thread: JoinHandle<u64>,
}

impl Counter {
    pub(super) fn start(machines: &[Machine]) -> Self {
        let addresses: Vec<String> = machines.iter().map(|machine| machine.address.clone()).collect();
        let ((sender, writes), (stop, stopped)) = (channel(), channel());
        let thread = std::thread::spawn(move || {
            let mut last = 0;
            for address in addresses.iter().cycle() {
                if let Some(value) = increment(address) {
                    assert!(value > last, "{address} acknowledged {value} after {last}");
                    last = value;
                    // This fails only after the test has failed.
                    drop(sender.send(address.clone()));
                }
                if stopped.recv_timeout(PAUSE) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
            }
            last
        });
        Self { writes, stop, thread }
    }

    /// Waits for a new write, which must be on this machine.
    #[track_caller]
    pub(super) fn until_written_on(&self, machine: &Machine) {
        self.writes.try_iter().for_each(drop);
        assert_eq!(self.writes.recv_timeout(TIMEOUT).unwrap(), machine.address);
    }

    /// Returns the last acknowledged value.
    pub(super) fn finish(self) -> u64 {
        drop(self.stop);
        self.thread.join().unwrap()
    }
}

fn increment(address: &str) -> Option<u64> {
    let address = SocketAddr::new(address.parse().unwrap(), 6379);
    let mut stream = TcpStream::connect_timeout(&address, REQUEST_TIMEOUT).ok()?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT)).ok()?;
    stream.write_all(format!("AUTH {PASSWORD}\r\nINCR counter\r\n").as_bytes()).ok()?;
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    assert_eq!(lines.next()?, "+OK", "Redis must have the password from the attached file");
    lines.next()?.strip_prefix(':')?.parse().ok()
}
