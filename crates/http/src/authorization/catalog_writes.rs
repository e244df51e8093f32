//! Authorizes catalog writes. Nodes require `node = "write"`; services and their checks require
//! `service = "write"`.
//!
//! Every stored name that a decision reads must be part of the digest of `Catalog::guard`.

use std::iter;
use std::sync::Arc;

use corediscover_agent_core::acl::{Caller, Denied};
use corediscover_agent_core::handle::{NoLeader, ReadMode};
use corediscover_catalog::acl::{Access, Resource};
use corediscover_catalog::reserved::{owner_of_check, owners_of_service};
use corediscover_catalog::state::tables::sessions::Sessions;
use corediscover_catalog::state::{
    Catalog, Check, Deregistration, KvRead, Node, NodeRegistration, Registration, RowVerb, Service, TxnOp,
};

use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;

/// Checks a caller's catalog writes against a catalog snapshot.
pub(crate) struct CatalogAuthorizer<'a> {
    pub(crate) caller: &'a Caller,
    pub(crate) catalog: &'a Catalog,
}

/// Returns a node's name as spelled in the request and as stored in the catalog. They may differ in case and
/// so match different rules.
pub(crate) fn names_of<'a>(catalog: &'a Catalog, node: &'a str) -> impl Iterator<Item = &'a str> {
    let present = catalog.node(node).map(|row| row.node.node.as_str());
    iter::once(node).chain(present.filter(move |present| *present != node))
}

impl Api {
    /// Returns a catalog snapshot in which to look up the owners of the rows that a request names. If `knows`
    /// reports missing rows, the replica may be lagging, so it first catches up with the leader.
    pub(crate) async fn knowing(
        &self,
        request: &Request,
        knows: impl Fn(&Catalog) -> bool,
    ) -> Result<Arc<Catalog>, NoLeader> {
        let catalog = self.agent.replica.snapshot();
        if !request.caller.is_restricted() || knows(&catalog) {
            return Ok(catalog);
        }
        self.agent.consensus.barrier(ReadMode::Default).await?;
        Ok(self.agent.replica.snapshot())
    }
}

/// Whether the catalog has a node, and on it a service and checks with these ids.
pub(crate) fn has<'a>(
    catalog: &Catalog,
    node: &str,
    service_id: Option<&str>,
    check_ids: impl IntoIterator<Item = &'a String>,
) -> bool {
    catalog.node(node).is_some_and(|row| {
        service_id.is_none_or(|id| row.services.contains_key(id))
            && check_ids.into_iter().all(|id| row.checks.get(id).is_some())
    })
}

impl CatalogAuthorizer<'_> {
    fn node(&self, name: &str) -> Result<(), Denied> {
        self.node_access(name, Access::Write)
    }

    fn node_access(&self, name: &str, access: Access) -> Result<(), Denied> {
        names_of(self.catalog, name).try_for_each(|name| self.caller.check(Resource::Node(name), access))
    }

    /// Like [`CatalogAuthorizer::node`], for a node update. Also checks any other node with the same id, because the update
    /// is a rename that removes that node.
    fn node_content(&self, wanted: &NodeRegistration) -> Result<(), Denied> {
        self.node(&wanted.node)?;
        let Some(row) = self.catalog.node_with_id(&wanted.id) else { return Ok(()) };
        self.caller.check_stored(Resource::Node(&row.node.node), Access::Write)
    }

    fn service(&self, name: &str) -> Result<(), Denied> {
        self.caller.check(Resource::Service(name), Access::Write)
    }

    /// Like [`CatalogAuthorizer::service`], for a name from the catalog, which may be hidden from the caller.
    fn stored_service(&self, name: &str) -> Result<(), Denied> {
        self.caller.check_stored(Resource::Service(name), Access::Write)
    }

    /// Rejects a service whose id or name belongs to a service that the caller may not write.
    pub(crate) fn reserved_service(&self, service: &Service) -> Result<(), Denied> {
        owners_of_service(self.catalog, &service.id, &service.name).try_for_each(|name| self.service(name))
    }

    /// Rejects a check whose id is reserved for a node or service that the caller may not write.
    pub(crate) fn reserved_check(&self, node: &str, check_id: &str, service_id: &str) -> Result<(), Denied> {
        match owner_of_check(node, check_id, service_id) {
            Some(Resource::Node(node)) => self.node(node),
            Some(owner) => self.caller.check(owner, Access::Write),
            None => Ok(()),
        }
    }

    /// The name of an existing service.
    fn service_name(&self, node: &str, service_id: &str) -> Option<&str> {
        Some(self.catalog.node(node)?.services.get(service_id)?.name.as_str())
    }

    /// Checks write access to the node or service that currently owns a check. Succeeds if the check does not
    /// exist.
    fn present_check(&self, node: &str, check_id: &str) -> Result<(), Denied> {
        match self.catalog.node(node).and_then(|row| row.checks.get(check_id)) {
            Some(check) if check.is_node_level() => self.node(node),
            Some(check) => self.stored_service(&check.service_name),
            None => Ok(()),
        }
    }

    /// Authorizes a registration. It always includes the node; as in Consul, that needs no permission if the
    /// node is unchanged.
    pub(crate) fn registration(&self, wanted: &Registration) -> Result<(), HttpError> {
        if !self.caller.is_restricted() {
            return Ok(());
        }
        let name = wanted.node.node.as_str();
        let row = self.catalog.node(name);
        if row.is_none_or(|row| !wanted.skip_node_update && differs(&wanted.node, &row.node)) {
            self.node_content(&wanted.node)?;
        }
        if let Some(service) = &wanted.service {
            self.service(&service.name)?;
            self.reserved_service(service)?;
            if let Some(present) = self.service_name(name, &service.id) {
                self.stored_service(present)?;
            }
        }
        for check in &wanted.checks {
            self.present_check(name, &check.check_id)?;
            self.reserved_check(name, &check.check_id, &check.service_id)?;
            let comes = wanted.service.as_ref().is_some_and(|service| service.id == check.service_id);
            if check.is_node_level() {
                self.node(name)?;
            } else if !comes {
                let (service, id) = (&check.service_id, &check.check_id);
                let unknown =
                    || HttpError::Internal(format!("Unknown service ID '{service}' for check ID '{id}'"));
                self.stored_service(self.service_name(name, service).ok_or_else(unknown)?)?;
            }
        }
        Ok(())
    }

    /// Like [`CatalogAuthorizer::node`], but not audited.
    pub(crate) fn may_write_node(&self, node: &str) -> bool {
        names_of(self.catalog, node).all(|name| self.caller.allows(Resource::Node(name), Access::Write))
    }

    /// The name of the service that a deregistration removes, or whose check it removes.
    fn owning_service(&self, wanted: &Deregistration) -> Option<&str> {
        let id = match &wanted.service_id {
            Some(id) => id,
            None => &self.catalog.node(&wanted.node)?.checks.get(wanted.check_id.as_deref()?)?.service_id,
        };
        self.service_name(&wanted.node, id)
    }

    /// Authorizes a deregistration. Write access to a node allows removing everything on it.
    pub(crate) fn deregistration(&self, wanted: &Deregistration) -> Result<(), HttpError> {
        // The service's permission is sufficient, so an audit must not ask for the node's.
        if let Some(auditor) = self.caller.auditor()
            && let Some(service) = self.owning_service(wanted)
            && !auditor.strict.allows(Resource::Node(&wanted.node), Access::Write)
            && self.stored_service(service).is_ok()
        {
            return Ok(());
        }
        let Err(denied) = self.node(&wanted.node) else { return Ok(()) };
        match (&wanted.service_id, &wanted.check_id) {
            (Some(id), _) => {
                let unknown = || HttpError::Internal(format!("Unknown service '{id}'"));
                self.stored_service(self.service_name(&wanted.node, id).ok_or_else(unknown)?)?;
            }
            (None, Some(id)) => {
                let row = self.catalog.node(&wanted.node);
                if row.is_none_or(|row| row.checks.get(id).is_none()) {
                    return Err(HttpError::Internal(format!("Unknown check '{id}'")));
                }
                self.present_check(&wanted.node, id)?;
            }
            (None, None) => return Err(denied.into()),
        }
        Ok(())
    }

    /// Authorizes one operation of a transaction. Reads of several keys, and of a node by its id, are
    /// filtered afterwards instead.
    pub(crate) fn operation(&self, op: &TxnOp) -> Result<(), Denied> {
        let key = |key: &str, access| self.caller.check(Resource::Key(key), access);
        match op {
            TxnOp::Invalid(_) | TxnOp::KvRead(KvRead::GetTree(_)) => Ok(()),
            TxnOp::KvRead(
                KvRead::Get(name)
                | KvRead::GetOrEmpty(name)
                | KvRead::CheckIndex(name, _)
                | KvRead::CheckSession(name, _)
                | KvRead::CheckNotExists(name),
            ) => key(name, Access::Read),
            TxnOp::KvWrite(write) => key(&write.key, Access::Write),
            TxnOp::KvDelete(delete) if delete.recurse => {
                self.caller.check(Resource::KeyPrefix(&delete.key), Access::Write)
            }
            TxnOp::KvDelete(delete) => key(&delete.key, Access::Write),
            TxnOp::Node(..) if op.is_lookup_by_id() => Ok(()),
            TxnOp::Node(RowVerb::Set | RowVerb::Cas(_), node) => self.node_content(node),
            TxnOp::Node(verb, node) => self.node_access(&node.node, needed(*verb)),
            TxnOp::Service(verb, node, service) => {
                if !service.name.is_empty() {
                    self.caller.check(Resource::Service(&service.name), needed(*verb))?;
                }
                if matches!(verb, RowVerb::Set | RowVerb::Cas(_)) {
                    self.reserved_service(service)?;
                }
                let Some(present) = self.service_name(node, &service.id) else { return Ok(()) };
                self.caller.check_stored(Resource::Service(present), needed(*verb))
            }
            TxnOp::Check(verb, check) => self.check_operation(*verb, check),
            TxnOp::SessionDelete(id) => {
                match self.catalog.table::<Sessions>().get(&id.to_ascii_lowercase()) {
                    Some(session) => {
                        self.caller.check_stored(Resource::Session(&session.node), Access::Write)
                    }
                    None => self.caller.check(Resource::Session(""), Access::Write),
                }
            }
        }
    }

    fn check_operation(&self, verb: RowVerb, check: &Check) -> Result<(), Denied> {
        let present = self.catalog.node(&check.node).and_then(|row| row.checks.get(&check.check_id));
        // A check is read and deleted by id alone, so the owner of the existing check decides.
        let is_new = matches!(verb, RowVerb::Set | RowVerb::Cas(_)).then_some(check);
        // As in Consul, deleting a check that does not exist needs permission for the owner that the request names.
        // Anyone could otherwise append to the Raft log.
        let named = (is_new.is_some() || present.is_none() && verb != RowVerb::Get).then_some(check);
        for check in present.map(|check| &**check).into_iter().chain(named) {
            if check.is_node_level() {
                self.node_access(&check.node, needed(verb))?;
                continue;
            }
            let service = self.service_name(&check.node, &check.service_id).unwrap_or(&check.service_name);
            self.caller.check_stored(Resource::Service(service), needed(verb))?;
        }
        is_new.map_or(Ok(()), |check| self.reserved_check(&check.node, &check.check_id, &check.service_id))
    }
}

fn needed(verb: RowVerb) -> Access {
    if verb == RowVerb::Get { Access::Read } else { Access::Write }
}

/// Whether a registration changes the node itself.
fn differs(wanted: &NodeRegistration, node: &Node) -> bool {
    let NodeRegistration { id, node: name, address, datacenter, tagged_addresses, meta } = wanted;
    !(id.is_empty() || *id == node.id)
        || *name != node.node
        || *address != node.address
        || *datacenter != node.datacenter
        || *tagged_addresses != node.tagged_addresses
        || *meta != node.meta
}
