//! Tests for writing and resolving prepared queries.

use corediscover_base::names::uuid_text;
use corediscover_base::protocol;
use serde_json::json;

use super::{PreparedQueries, PreparedQuery, PreparedQueryCommand, PreparedQueryError, check};
use crate::api::prepared_query::decode;
use crate::state::tables::sessions::{Session, SessionCommand};
use crate::state::{
    Catalog, CatalogError, Command, Depth, NodeRegistration, Registration, TableCommand, TableName,
};

fn start() -> Catalog {
    let mut catalog = Catalog::default();
    catalog.apply(1, &Command::Protocol { number: protocol::CURRENT });
    catalog
}

fn query(id: u128, name: &str, template: &str, service: &str) -> PreparedQuery {
    let body = json!({"Name": name, "Template": {"Type": template}, "Service": {"Service": service}});
    PreparedQuery { id: uuid_text(id), ..decode(&body).unwrap() }
}

/// Applies a command and returns whether the table changed.
fn apply(catalog: &mut Catalog, command: PreparedQueryCommand) -> Result<bool, CatalogError> {
    let command = Command::Table(TableCommand::PreparedQueries(command));
    let outcome = catalog.apply(catalog.index() + 1, &command);
    outcome.result.map(|_| outcome.changes.tables.contains(&TableName::PreparedQueries))
}

fn create(catalog: &mut Catalog, query: &PreparedQuery) -> Result<bool, CatalogError> {
    apply(catalog, PreparedQueryCommand::Create(Box::new(query.clone())))
}

/// The service that `name` resolves to.
fn service_of(catalog: &Catalog, name: &str) -> Option<String> {
    let found = catalog.table::<PreparedQueries>().resolve(name).unwrap();
    found.map(|query| query.service.service.clone())
}

#[test]
fn query_resolves_by_id_then_name_then_longest_template_prefix() {
    let mut catalog = start();
    for query in [
        query(1, "Shop", "", "web"),
        query(2, "", "name_prefix_match", "all-${name.full}"),
        query(3, "geo-", "name_prefix_match", "${name.suffix}"),
        query(4, "geo-db", "name_prefix_match", "db${name.suffix}"),
        query(5, "geo-db-static", "", "static"),
    ] {
        check(&query).unwrap();
        assert_eq!(create(&mut catalog, &query), Ok(true));
    }
    for catalog in [&catalog, &Catalog::from_bytes(&catalog.to_bytes(Depth::Discovery).unwrap()).unwrap()] {
        for (name, want) in [
            ("shop", Some("web")),
            (&*uuid_text(1).to_uppercase(), Some("web")),
            ("shops", Some("all-shops")),
            ("GEO-Web", Some("Web")),
            ("geo-db-1", Some("db-1")),
            ("geo-db-static", Some("static")),
            ("é", Some("all-é")),
            ("", None),
        ] {
            assert_eq!(service_of(catalog, name).as_deref(), want, "{name}");
        }
        let error = catalog.table::<PreparedQueries>().resolve(&uuid_text(3)).unwrap_err().to_string();
        assert_eq!(error, "prepared query templates can only be resolved up by name, not by ID");
    }
}

#[test]
fn names_are_unique_and_identical_updates_change_nothing() {
    let mut catalog = start();
    let first = query(1, "a", "", "web");
    assert_eq!(create(&mut catalog, &first), Ok(true));
    let index = catalog.table_index::<PreparedQueries>();
    let refused = |error: PreparedQueryError| Err(CatalogError::PreparedQuery(error));
    let taken = create(&mut catalog, &query(2, "A", "", "web"));
    assert_eq!(taken, refused(PreparedQueryError::NameTaken("A".to_owned())));
    let hidden = create(&mut catalog, &query(2, &uuid_text(1), "", "web"));
    assert_eq!(hidden, refused(PreparedQueryError::NameIsId(uuid_text(1))));
    let bound = PreparedQuery { session: uuid_text(9), ..query(2, "b", "", "web") };
    assert_eq!(create(&mut catalog, &bound), refused(PreparedQueryError::UnknownSession(uuid_text(9))));

    let update = |query: &PreparedQuery| PreparedQueryCommand::Update(Box::new(query.clone()));
    assert_eq!(apply(&mut catalog, update(&first)), Ok(false));
    assert_eq!(catalog.table_index::<PreparedQueries>(), index);
    let renamed = PreparedQuery { name: "c".to_owned(), ..first.clone() };
    assert_eq!(apply(&mut catalog, update(&renamed)), Ok(true));
    let kept = catalog.table::<PreparedQueries>().get(&uuid_text(1)).unwrap();
    assert_eq!((kept.create_index, kept.modify_index), (index, catalog.index()));
    assert_eq!((service_of(&catalog, "a"), service_of(&catalog, "c")), (None, Some("web".to_owned())));
    assert_eq!(create(&mut catalog, &query(2, "a", "", "web")), Ok(true), "the old name is free");

    let unknown = refused(PreparedQueryError::Unknown(uuid_text(7)));
    assert_eq!(apply(&mut catalog, update(&query(7, "d", "", "web"))), unknown);
    assert_eq!(apply(&mut catalog, PreparedQueryCommand::Delete { id: uuid_text(7) }), unknown);
    assert_eq!(apply(&mut catalog, PreparedQueryCommand::Delete { id: uuid_text(1) }), Ok(true));
    assert_eq!(service_of(&catalog, "c"), None);
}

#[test]
fn destroying_a_session_deletes_its_queries() {
    let mut catalog = start();
    let mut apply_one = |command| catalog.apply(catalog.index() + 1, &command).result.unwrap();
    let node = NodeRegistration { node: "n".to_owned(), ..NodeRegistration::default() };
    apply_one(Command::Register(Box::new(Registration { node, ..Registration::default() })));
    for id in [8, 9] {
        let session = Session { id: uuid_text(id), node: "n".to_owned(), ..Session::default() };
        apply_one(Command::Table(TableCommand::Sessions(SessionCommand::Create(Box::new(session)))));
    }
    let bound = PreparedQuery { session: uuid_text(9).to_uppercase(), ..query(1, "", "", "web") };
    for query in [&bound, &query(2, "b", "", "web")] {
        assert_eq!(create(&mut catalog, query), Ok(true));
    }
    let mut end = |id| {
        let command = SessionCommand::Destroy { id: uuid_text(id) };
        let outcome = catalog.apply(catalog.index() + 1, &Command::Table(TableCommand::Sessions(command)));
        outcome.changes.tables.contains(&TableName::PreparedQueries)
    };
    assert_eq!((end(8), end(9)), (false, true));
    let left: Vec<&str> = catalog.table::<PreparedQueries>().all().map(|query| &*query.name).collect();
    assert_eq!(left, ["b"]);
}

#[test]
fn invalid_templates_get_consuls_error_messages() {
    for (kind, regexp, service, want) in [
        ("nope", "", "w", "Bad Template.Type 'nope'"),
        ("name_prefix_match", "(", "w", "Bad Regexp: error parsing regexp: missing closing ): `(`"),
        (
            "name_prefix_match",
            "",
            "${",
            "Bad format '${' in Service.Service: parse error at 1:3: expected expression but found end of string",
        ),
        (
            "name_prefix_match",
            "",
            "${name}",
            "Bad evaluation for '${name}' in Service.Service: unknown variable accessed: name",
        ),
    ] {
        let mut wrong = query(1, "a", kind, service);
        regexp.clone_into(&mut wrong.template.regexp);
        assert_eq!(check(&wrong).unwrap_err().to_string(), want);
    }
    // A query that is not a template is not interpolated.
    assert_eq!(check(&query(1, "a", "", "${")), Ok(()));
}

#[test]
fn template_interpolates_all_strings_under_service() {
    let mut catalog = start();
    let body = json!({
        "Name": "geo-",
        "Template": {"Type": "name_prefix_match", "Regexp": "^geo-(.*?)-([^-]+)$", "RemoveEmptyTags": true},
        "Service": {"Service": "${match(1)}", "Near": "${match(2)}", "Tags": ["${match(2)}", "${match(3)}"],
            "NodeMeta": {"rack": "${match(2)}"}, "Failover": {"Datacenters": ["${match(2)}"]}}
    });
    let template = PreparedQuery { id: uuid_text(1), ..decode(&body).unwrap() };
    assert_eq!(create(&mut catalog, &template), Ok(true));
    let queries = catalog.table::<PreparedQueries>();
    let found = queries.resolve("geo-my-db-a1").unwrap().unwrap().into_owned();
    let want = json!({"Service": "my-db", "Near": "a1", "Tags": ["a1"], "NodeMeta": {"rack": "a1"},
        "Failover": {"Datacenters": ["a1"]}});
    assert_eq!(found.service, decode(&json!({"Service": want})).unwrap().service);
    assert_eq!(found.name, "geo-");
    // A long name repeated in many strings must not produce an unbounded result.
    let tags = vec!["${name.full}"; 2000];
    let body = json!({"Name": "long", "Template": {"Type": "name_prefix_match"}, "Service": {"Service": "w", "Tags": tags}});
    let template = PreparedQuery { id: uuid_text(2), ..decode(&body).unwrap() };
    assert_eq!(create(&mut catalog, &template), Ok(true));
    let queries = catalog.table::<PreparedQueries>();
    assert_eq!(queries.resolve(&"long".repeat(250)), Err(super::TemplateError::TooLong));
    assert_eq!(queries.resolve(&"long".repeat(1000)), Err(super::TemplateError::NameTooLong));
}
