//! The unit whose pin records the machine of a store. It never runs, and it outlives the services.

use corediscover_catalog::schedule::application::{ANCHOR_PREFIX, Declaration, SECTION};
use corediscover_scheduler::model::unit_data::Store;

use crate::model::local::Remembered;
use crate::model::short_digest;

pub fn anchor_name(application: &str, store: &Store) -> String {
    format!("{ANCHOR_PREFIX}{application}@{}.service", short_digest(store.source(), 12))
}

pub fn anchor_text(application: &str, store: &Store, is_external: bool, remembered: &Remembered) -> String {
    let source = store.source();
    let mut lines = vec![format!("{}={source}", Declaration::WRITES)];
    lines.extend(is_external.then(|| format!("External={source}")));
    lines.extend(remembered.lines());
    format!(
        "# Written by `corediscover deploy`. This unit never runs. Its pin records where the data is.\n\
         [Unit]\nDescription={store} of the application {application}\n\n[Service]\nExecStart=/bin/true\n\n\
         [{SECTION}]\n{}\n\n[X-Fleet]\nPinned=true\n",
        lines.join("\n")
    )
}
