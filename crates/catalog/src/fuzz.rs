//! Fuzz target for `corediscover::fuzz`: prepared query definitions and the names used to execute them.

use super::{PreparedQueries, PreparedQueryCommand, Source, check};
use crate::api::{go, prepared_query, syntax};
use crate::catalog::{Catalog, Command, TableCommand};
use crate::protocol;

/// Parses the first line as a query definition, stores it, and executes it with each remaining line as the
/// name.
pub fn definition(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let (body, names) = text.split_once('\n').unwrap_or((text, ""));
    let Ok(mut query) = syntax::parse_first(body.as_bytes())
        .map_err(drop)
        .and_then(|body| prepared_query::decode(&body).map_err(drop))
    else {
        return;
    };
    let is_valid = prepared_query::validate(&query).is_ok() && check(&query).is_ok();
    "7d6f3ff1-4e1c-4c6c-8a52-6bd0a2ea1a3d".clone_into(&mut query.id);
    let name = query.name.clone();
    let mut catalog = Catalog::default();
    catalog.apply(1, &Command::Protocol { number: protocol::CURRENT });
    let create = PreparedQueryCommand::Create(Box::new(query));
    let created = catalog.apply(2, &Command::Table(TableCommand::PreparedQueries(create)));
    let queries = catalog.table::<PreparedQueries>();
    assert!(queries.all().all(|query| go::compact(query).is_ok()), "every query can be serialized");
    if is_valid && created.result.is_ok() && !name.is_empty() {
        assert!(matches!(queries.resolve(&name), Ok(Some(_))), "a valid query is found by its name");
    }
    for name in names.lines() {
        if let Ok(Some(query)) = queries.resolve(name) {
            query.run(&catalog, &Source { agent: "n1", client: None, near: "", seed: 1 });
        }
    }
}
