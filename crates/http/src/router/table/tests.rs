//! Rules that hold for the whole route table.

use crate::route::{Acls, Audit, Forward, Headers, Log, NewMember, Permission, Recheck, Route};
use crate::router::routes;

#[test]
fn only_get_routes_are_rechecked_as_reads() {
    for route in routes() {
        assert_eq!(
            matches!(route.recheck, Recheck::Read | Recheck::FilteredRead | Recheck::KvRead),
            route.method == "GET",
            "{route:?}"
        );
    }
}

#[test]
fn writes_have_no_audited_rows_and_no_added_headers() {
    for route in routes().filter(|route| route.method != "GET") {
        assert!(route.audit == Audit::NoRows && route.headers == Headers::Plain, "{route:?}");
    }
}

#[test]
fn index_of_visible_rows_follows_the_permissions() {
    for route in routes().filter(|route| route.permission == Permission::Visible) {
        assert_eq!(route.recheck, Recheck::FilteredRead, "{route:?}");
    }
}

#[test]
fn new_member_skips_admission_only_for_visible_rows() {
    for route in routes().filter(|route| route.new_member == NewMember::EmptyIfStale) {
        assert_eq!(route.permission, Permission::Visible, "{route:?}");
    }
}

#[test]
fn new_member_serves_only_public_routes_and_its_own() {
    for route in routes().filter(|route| route.new_member == NewMember::Serves) {
        assert!(route.permission == Permission::Anyone || route.path.starts_with("/v1/agent/"), "{route:?}");
    }
}

#[test]
fn other_datacenters_cannot_change_an_agent_the_security_mode_or_federation() {
    for route in routes().filter(|route| route.method != "GET" && route.forward != Forward::Never) {
        assert!(
            !["/v1/agent/", "/v1/operator/security", "/v1/operator/federation"]
                .iter()
                .any(|prefix| route.path.starts_with(prefix)),
            "{route:?}"
        );
    }
}

#[test]
fn exactly_the_acl_writes_have_an_owner() {
    for route in routes() {
        assert_eq!(
            matches!(route.forward, Forward::ToOwner(_)),
            route.method != "GET" && route.path.starts_with("/v1/acl/"),
            "{route:?}"
        );
    }
}

#[test]
fn acl_routes_need_acls() {
    for route in routes().filter(|route| route.path.contains("/acl/")) {
        assert_ne!(route.acls, Acls::Optional, "{route:?}");
    }
}

#[test]
fn ids_that_grant_access_are_not_logged() {
    for route in routes().filter(|route| route.log == Log::Path) {
        assert!(
            !["/v1/acl/", "/v1/agent/token/", "/v1/query/", "/v1/session/"]
                .iter()
                .any(|prefix| route.path.starts_with(prefix)),
            "{route:?}"
        );
    }
}

#[test]
fn only_acl_write_permits_a_body_of_snapshot_size() {
    for route in routes().filter(Route::takes_snapshot) {
        assert_eq!(route.permission, Permission::AclWrite, "{route:?}");
    }
}

#[test]
fn summaries_are_sentences() {
    for route in routes() {
        assert!(
            route.summary().starts_with(char::is_uppercase) && route.summary().ends_with('.'),
            "{route:?}"
        );
    }
}
