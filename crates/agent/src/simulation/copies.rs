//! Starts machines with a copy of another machine's disk.

use std::net::IpAddr;

use corediscover_host::simulation::network::NetworkConditions;
use corediscover_host::simulation::running;

use super::World;
use super::machine::End;

/// Maximum number of disk copies in one run.
const COPIES_MAX: u8 = 2;

impl World {
    /// Starts a machine with a copy of another machine's disk, on a healthy network. The copy must be
    /// rejected, even after the original has gone down. It then gets an empty disk and a new name, and joins
    /// as a client.
    pub(super) async fn start_copy(&mut self, number: usize, same_name: bool) -> Option<String> {
        let original = &self.machines[number];
        // If the original is leaving, it may be gone before the copy tries to contact it.
        let runs = original
            .process
            .as_ref()
            .is_some_and(|process| !running::is_paused(process.number) && !process.leave.is_cancelled());
        if !runs || !self.oracle.is_born() || self.had_bad_disk || self.copies == COPIES_MAX {
            return Some("skipped".to_owned());
        }
        self.net.heal();
        self.net.weather(NetworkConditions::default());
        self.copies += 1;
        // A name that no other machine has, even if the original is replaced later.
        let own = format!("{}c{}", original.name.split('x').next().unwrap_or_default(), self.copies);
        let name = if same_name { original.name.clone() } else { own.clone() };
        let copy = original.copy(name, IpAddr::from([10, 0, 2, self.copies]));
        self.machines.push(copy);
        let last = self.machines.len() - 1;
        self.refused(last).await;
        if self.copies == COPIES_MAX {
            self.end(number, End::PowerLost);
            self.refused(last).await;
            self.start(number).await;
        }
        let machine = &mut self.machines[last];
        machine.wipe();
        machine.name = own;
        machine.rename(false);
        self.start(last).await
    }

    async fn refused(&mut self, number: usize) {
        let message = self.start(number).await.unwrap_or_default();
        let name = &self.machines[number].name;
        assert!(message.contains("is a copy of "), "{name} was started with a copy: {message:?}");
        assert!(message.contains("empty data directory"), "{name} got no hint: {message}");
    }
}
