//! `/v1/coordinate`: network coordinates, from which clients estimate round-trip times.

use corediscover_agent_core::acl::{Readable, Subject, TableRows};
use corediscover_agent_core::handle::{Identity, Topic};
use corediscover_catalog::acl::{Access, Resource};
use corediscover_catalog::api::ApiError;
use corediscover_catalog::encoding::fields::{DecodeError, Table};
use corediscover_catalog::state::tables::coordinates::vivaldi::{Coordinate, DIMENSIONS};
use corediscover_catalog::state::tables::coordinates::{CoordinateUpdate, Coordinates};
use corediscover_catalog::state::{CONSUL_SERVICE, Catalog, Command, Listed, Selection, TableCommand};
use hyper::StatusCode;
use serde::Serialize;
use serde_json::Value;

use super::read::Read;
use crate::api::Api;
use crate::authorization::catalog_writes::names_of;
use crate::message::error::HttpError;
use crate::message::request::{Request, same_datacenter};
use crate::message::response::{ApiResponse, ReadMeta};

const UPDATE: Table = Table {
    type_name: "structs.CoordinateUpdateRequest",
    names: &["Datacenter", "Node", "Segment", "Partition", "Coord", "Token"],
    aliases: &[],
};

const COORDINATE: Table = Table {
    type_name: "coordinate.Coordinate",
    names: &["Vec", "Error", "Adjustment", "Height"],
    aliases: &[],
};

/// The coordinate of a node. There are no network segments.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row<'a> {
    node: String,
    segment: &'static str,
    coord: &'a Coordinate,
}

/// The servers of a datacenter.
#[derive(Serialize)]
struct ServersOf<'a> {
    #[serde(rename = "Datacenter")]
    datacenter: &'a str,
    #[serde(rename = "AreaID")]
    area: &'static str,
    #[serde(rename = "Coordinates")]
    coordinates: Vec<Row<'a>>,
}

pub(crate) async fn nodes(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let read = read(api, request, Topic::Table(Coordinates::NAME).into()).await?;
    let all: Vec<Row<'_>> =
        read.catalog.nodes().filter_map(|row| of(&read.catalog, &row.node.node)).collect();
    Ok(ApiResponse::value(&all)?.meta(read.meta))
}

pub(crate) async fn node(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let name = request.name("Missing node name")?;
    let read = read(api, request, TableRows::Coordinate { node: name.to_owned() }.into()).await?;
    match of(&read.catalog, name) {
        Some(row) => Ok(ApiResponse::value(&[row])?.meta(read.meta)),
        None => Ok(ApiResponse::empty_with(StatusCode::NOT_FOUND).meta(read.meta)),
    }
}

/// Lists the servers of all datacenters with their WAN coordinates.
pub(crate) async fn datacenters(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.refuse_enterprise()?;
    if api.agent.federation.table().others.is_empty() {
        return only_datacenter(api, request);
    }
    let mut views = api.agent.federation.view().await?.datacenters;
    views.sort_by(|one, other| one.name.cmp(&other.name));
    let all = views.iter().map(|view| {
        let visible = view
            .servers
            .iter()
            .filter(|server| request.caller.allows(Resource::Node(&server.node), Access::Read));
        let rows = visible.filter_map(|server| {
            Some(Row { node: server.node.clone(), segment: "", coord: server.coord.as_ref()? })
        });
        ServersOf { datacenter: &view.name, area: "wan", coordinates: rows.collect() }
    });
    ApiResponse::value(&all.collect::<Vec<_>>())
}

/// Lists the local servers with their LAN coordinates. This agent is always listed, at the origin until the catalog
/// has its coordinate.
fn only_datacenter(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let Identity { datacenter, node_name, .. } = &*api.agent.identity;
    let servers = Selection::Service(CONSUL_SERVICE.into());
    let catalog = Readable::new(api.agent.replica.snapshot(), request.caller.permissions(), &servers);
    let origin = Coordinate::default();
    let servers = catalog.instances(CONSUL_SERVICE).filter_map(|server| {
        let node = &server.node().node;
        let start = || (node == node_name).then(|| Row { node: node.clone(), segment: "", coord: &origin });
        of(&catalog, node).or_else(start)
    });
    ApiResponse::value(&[ServersOf { datacenter, area: "wan", coordinates: servers.collect() }])
}

pub(crate) async fn update(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let body = request.json()?;
    let fields = UPDATE.take(&body).map_err(ApiError::from)?;
    let text = |name| fields.text(name).map_err(ApiError::from);
    same_datacenter(&text("Datacenter")?, &api.agent.identity)?;
    let coordinate = fields.get("Coord").map(decode).transpose()?.flatten();
    let coordinate = coordinate.filter(Coordinate::is_valid).ok_or(ApiError::Server("invalid coordinate"))?;
    let update = CoordinateUpdate { node: text("Node")?, coordinate };
    let catalog = api.agent.replica.snapshot();
    names_of(&catalog, &update.node)
        .try_for_each(|name| request.caller.check(Resource::Node(name), Access::Write))?;
    let command = request.caller.guard(&catalog, Command::Table(TableCommand::Coordinates(update)));
    api.agent.consensus.propose(command).await?;
    Ok(ApiResponse::empty())
}

async fn read(api: &Api, request: &Request, subject: Subject) -> Result<Read, HttpError> {
    let read = api.read(request, subject, Catalog::table_index::<Coordinates>).await?;
    Ok(Read { meta: ReadMeta { consistency: None, ..read.meta }, ..read })
}

fn of<'a>(catalog: &'a Catalog, node: &str) -> Option<Row<'a>> {
    let coord = catalog.table::<Coordinates>().of(node)?;
    Some(Row { node: catalog.node(node)?.node.node.clone(), segment: "", coord })
}

/// Returns `None` if the vector has the wrong number of dimensions.
fn decode(value: &Value) -> Result<Option<Coordinate>, ApiError> {
    let fields = COORDINATE.take(value)?;
    let number = |field: &'static str, value: &Value| {
        value.as_f64().ok_or(DecodeError::FieldType { found: "value".to_owned(), field, wanted: "float64" })
    };
    let given = |field| fields.get(field).map_or(Ok(0.0), |value| number(field, value));
    let vec: Result<Vec<f64>, _> =
        fields.list("Vec", "[]float64")?.iter().map(|value| number("Vec", value)).collect();
    let (error, adjustment, height) = (given("Error")?, given("Adjustment")?, given("Height")?);
    let vec: Option<[f64; DIMENSIONS]> = vec?.try_into().ok();
    Ok(vec.map(|vec| Coordinate { vec, error, adjustment, height }))
}
