//! Fuzz targets for `corediscover::fuzz`: filters, prepared query definitions and the names used to execute them.

use corediscover_base::{duration, protocol};

use crate::api::filter::{self, Filter};
use crate::api::prepared_query;
use crate::encoding::{go, syntax};
use crate::state::tables::prepared_queries::{PreparedQueries, PreparedQueryCommand, Source, check};
use crate::state::{Catalog, Command, TableCommand};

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

/// Fuzz target: parses `text` as a filter for every row type and applies it, then parses it as a duration.
pub fn filter_text(text: &str) {
    const ROW: &[u8] = br#"{"Node": {"Node": "a"}, "Service": {"Tags": ["x"], "Meta": {"k": "v"}, "Port": 80},
        "ServiceTags": ["x"], "ServiceMeta": {"k": "v"}, "Checks": [{"Status": "passing"}], "ServiceName": "a"}"#;
    for fields in
        [filter::NODE, filter::SERVICE, filter::SERVICE_NODE, filter::CHECK, filter::HEALTH, filter::MEMBER]
    {
        if let Ok(filter) = Filter::parse(text, fields) {
            filter.matches(ROW);
        }
    }
    drop(duration::parse(text));
}
