//! The warnings of `app ps`.

use corediscover_catalog::schedule::detail::{MISSING_BUNDLES, NO_IMAGE, with_log};
use corediscover_catalog::schedule::messages::Health;
use serde_json::json;

use super::{deployed, target};
use crate::model::summary::ReplicaRow;

#[test]
fn replica_without_its_files_is_not_said_to_lack_an_image() {
    let mut snapshot = deployed(&target(json!({"web": {"image": "web:1"}})));
    for copy in snapshot.overview.units.values_mut().flat_map(|unit| unit.copies.values_mut()) {
        (copy.state.health, copy.state.detail) = (Health::Failed, with_log(NO_IMAGE, MISSING_BUNDLES));
    }
    assert_eq!(
        ReplicaRow::all("shop", &snapshot)[0].trouble("shop").unwrap(),
        "warning: web-1: this machine has not received the files of this version\n\
         hint: `corediscover deploy` sends the files of the current version to all machines"
    );
}
