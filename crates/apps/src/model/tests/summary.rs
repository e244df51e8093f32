//! The warnings of `app ps`.

use corediscover_catalog::schedule::detail::{MISSING_BUNDLES, NO_IMAGE, with_log};
use corediscover_catalog::schedule::messages::Health;
use serde_json::json;

use super::{deployed, empty_cluster, target};
use crate::model::summary::{ReplicaRow, still_stopping};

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

#[test]
fn removed_replica_that_is_still_stopping_is_shown_with_its_service() {
    let mut overview = empty_cluster().overview;
    overview.stopping = ["app.shop.db@1.service", "app.shop.web@v1-2.service", "app.blog.db@1.service"]
        .map(str::to_owned)
        .into();
    assert_eq!(still_stopping(&overview, "shop", &[]).len(), 2);
    assert_eq!(
        still_stopping(&overview, "shop", &["db".to_owned()]),
        ["warning: db-1 was removed, but it is still stopping"]
    );
}
