//! The released paths below `corediscover::fleet`.

pub use corediscover_fleet::{Machine, on_all};
pub use corediscover_ssh::{
    Answer, Config, Connection, Keys, Lost, Settings, Stream, has_unread_input, restore_at_signals,
};

pub use super::model::{doctor, fleet as model};

pub mod cluster_key {
    pub use corediscover_fleet::cluster_key::KEY_FILE;
}
pub mod settings {}
pub mod units {
    pub use corediscover_fleet::units::Step;
}
pub mod up {
    pub use corediscover_fleet::up::{
        InstallReport, InstallReport as Done, JOURNAL_LINES, LOOK_INTERVAL, Units,
    };
}
