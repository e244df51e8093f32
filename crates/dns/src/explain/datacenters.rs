//! Adds the findings that concern other datacenters to an explanation.

use std::collections::BTreeSet;

use corediscover_base::count::counted;
use corediscover_base::dns::{Name, RecordType};
use corediscover_base::shell::quote;
use corediscover_catalog::federation::RemoteRows;
use corediscover_catalog::state::{Catalog, NodeRow};

use super::{Explanation, Kind, describe, record_type};
use crate::model::{Policy, Question, Target, View, Zones, answer_remote, datacenter_in};

impl Explanation {
    /// Whether the name is a prepared query for which DNS has no instances.
    pub fn is_query_without_result(&self) -> bool {
        self.kind == Kind::Query
            && self.dns.as_ref().is_none_or(|lookup| lookup.records.is_empty())
            && !self.chains.iter().any(|chain| chain.in_dns)
    }

    /// Replaces the DNS answer with the instances that the query's failover has found. `translates` is
    /// `translate_wan_addrs`, and `kind` is the requested record type.
    pub fn add_failover(
        &mut self,
        found: RemoteRows,
        zones: &Zones,
        policy: &Policy,
        translates: bool,
        kind: Option<RecordType>,
    ) {
        let RemoteRows { datacenter, ttl, rows } = found;
        let instances = counted(rows.len(), "instance");
        self.summary =
            format!("{}, so it fails over to {datacenter} and returns {instances} from there", self.summary);
        let Some(name) = self.dns.as_ref().and_then(|lookup| lookup.name.parse::<Name>().ok()) else {
            return;
        };
        let record = record_type(&self.name, kind);
        let question = Question::parse(&name, record, zones);
        let rows: Vec<NodeRow> = rows.into_iter().map(|row| row.into_node_row(translates)).collect();
        // The local catalog and the local failures do not apply to nodes of the same name elsewhere.
        let view = View {
            catalog: &Catalog::default(),
            zones: &Zones { datacenter, ..zones.clone() },
            policy,
            hidden: &BTreeSet::new(),
            agent: "",
            client: None,
            seed: 0,
            time: 0,
            queries: None,
        };
        self.dns = Some(describe(&name, record, &answer_remote(&view, &question, &rows, &ttl)));
    }

    /// Reports that the query's failover has found nothing. `failed` lists the datacenters that did not respond.
    pub fn add_empty_failover(&mut self, failed: &[String]) {
        self.summary.push_str(", and its failover finds none in other datacenters");
        if !failed.is_empty() {
            // The local result says nothing about the instances that DNS remembers.
            self.dns = None;
            self.summary = format!(
                "{}. There is no response from {}, so DNS may still return the last known instances; \
                 `corediscover operator federation` shows the cause",
                self.summary,
                failed.join(", ")
            );
        }
    }

    /// Names the command that shows why `datacenter` has returned no instances of `service`.
    pub fn refer_to_datacenter(&mut self, service: &str, datacenter: &str, domain: &str) {
        let name = quote(&format!("{service}.service.{datacenter}.{}", domain.trim_end_matches('.')));
        self.summary =
            format!("{}. For the cause in {datacenter}, run `corediscover explain {name}`", self.summary);
    }

    /// Corrects the summary of a well-formed name whose datacenter is neither the local one nor among `others`.
    pub fn note_unknown_datacenter(&mut self, zones: &Zones, others: &[&str]) {
        let Ok(name) = self.name.parse::<Name>() else { return };
        let Some(datacenter) = datacenter_in(&Question::parse(&name, RecordType::SRV, zones)) else { return };
        let there = Zones { datacenter: datacenter.clone(), ..zones.clone() };
        let is_well_formed = matches!(
            Question::parse(&name, RecordType::SRV, &there).target,
            Target::Service { .. } | Target::Node(_) | Target::Query(_)
        );
        let repeats_domain =
            zones.primary.labels().any(|label| label.eq_ignore_ascii_case(datacenter.as_bytes()));
        if self.kind != Kind::Nothing
            || !is_well_formed
            || repeats_domain
            || others.contains(&datacenter.as_str())
        {
            return;
        }
        let joined = if others.is_empty() { "no other".to_owned() } else { others.join(", ") };
        self.summary = format!(
            "there is no datacenter `{datacenter}`: this one is {}, and it is federated with {joined}. \
             `corediscover operator federation` shows any attempts to join",
            zones.datacenter
        );
    }
}
