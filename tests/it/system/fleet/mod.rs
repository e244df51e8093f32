//! `fleet` over SSH with real sshd processes: host keys, login, units, and setting up a cluster.

mod apply;
mod binaries;
mod down;
mod ended;
mod fleetctl;
mod inheritance;
mod input;
mod known;
mod login;
mod machine;
mod manual;
mod openssh;
mod preparation;
mod reach;
mod releases;
mod renamed;
mod rights;
mod secure;
mod selection;
mod terminal;
mod together;
mod tunnel;
mod units;
mod up;
mod wan;
