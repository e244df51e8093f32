//! Reads of the catalog: first the consistency mode, then the wait of a blocking query, then one snapshot for index and
//! body.

use std::sync::Arc;

use bytes::Bytes;
use corediscover_host::runtime::compute;
use corediscover_model::api::json;
use corediscover_model::catalog::{Catalog, Extent, Visible};

use super::Api;
use super::cache::Listing;
use super::cache_control::Source;
use super::error::HttpError;
use super::filter::RowFilter;
use super::request::{ReadOptions, Request};
use super::response::{Answer, ReadMeta};
use crate::handle::{Freshness, ReadMode, Topic, blocking};

/// So many rows take milliseconds to encode, and ten times as long to filter.
pub(super) const ROWS_MANY: usize = 1000;
/// The same for bytes.
pub(super) const BYTES_MANY: usize = 1 << 20;

/// A catalog as fresh as the request demands, with the values of the header fields.
pub(super) struct Read {
    /// What the caller may read.
    pub(super) catalog: Arc<Catalog>,
    /// All of it, for those who ask for each item.
    pub(super) whole: Arc<Catalog>,
    pub(super) meta: ReadMeta,
    /// For `?cached`: where it came from.
    pub(super) source: Option<Source>,
}

impl Read {
    /// The answer with a body made from this catalog.
    pub(super) fn json(&self, encode: impl FnOnce(&mut Vec<u8>, &Catalog)) -> Answer {
        let mut out = Vec::with_capacity(1024);
        encode(&mut out, &self.catalog);
        self.answer(out)
    }

    /// The same for a body that is made from the instances of a service, which may be many.
    pub(super) async fn json_of_service(
        &self,
        name: &str,
        encode: impl FnOnce(&mut Vec<u8>, &Catalog),
    ) -> Answer {
        let is_long = self.catalog.service(name).is_some_and(|row| row.instances.len() >= ROWS_MANY);
        compute(is_long, || self.json(encode)).await
    }

    /// The same for a body that is made from all nodes, services or checks.
    pub(super) async fn json_of_all(&self, encode: impl FnOnce(&mut Vec<u8>, &Catalog)) -> Answer {
        compute(self.is_large(), || self.json(encode)).await
    }

    /// Whether it takes long to go through the whole catalog.
    pub(super) fn is_large(&self) -> bool {
        let mut rows = 0;
        self.catalog.nodes().any(|node| {
            rows += 1 + node.services.len() + node.checks.len();
            rows >= ROWS_MANY
        })
    }

    /// Notes in the request whether ACLs hide any of the rows that are counted.
    pub(super) fn note_hidden(&self, request: &Request, count: impl Fn(&Catalog) -> usize) {
        request.hide(|| !request.is_for_peer() && count(&self.whole) > count(&self.catalog));
    }

    /// The answer with a body that was made before.
    pub(super) fn answer(&self, body: impl Into<Bytes>) -> Answer {
        Answer::json(body).meta(self.meta).source(self.source)
    }
}

/// Which nodes count for a read.
fn extent(topic: &Topic) -> Extent {
    if *topic == Topic::Services { Extent::AllNodes } else { Extent::ReadableNodes }
}

/// Whether ACLs hide anything of a topic.
fn hides(seen: &Visible, topic: &Topic) -> bool {
    match topic {
        Topic::Nodes => seen.hides_nodes(),
        Topic::Services => seen.hides_services(),
        Topic::Discovery => seen.hides_discovery(),
        Topic::Node(node) => seen.hides_of_node(node),
        Topic::Service(service) => seen.hides_of_service(service),
        // Their handlers know which rows are asked for: see `Read::note_hidden`.
        Topic::Checks | Topic::Table(_) | Topic::Key(_) | Topic::KeyPrefix(_) | Topic::Servers => false,
    }
}

impl Api {
    /// Reads the catalog with the options of the request. A blocking query waits until `index` rises; changes of `topic`
    /// wake it.
    pub(super) async fn read(
        &self,
        request: &Request,
        topic: Topic,
        index: impl Fn(&Catalog) -> u64,
    ) -> Result<Read, HttpError> {
        let options = request.read_options(&self.agent.identity)?;
        let mut freshness = self.fresh(&options).await?;
        if options.index > 0 {
            self.wait(request, &topic, &options, &index).await;
            freshness = self.agent.consensus.freshness();
            // The leader may have been lost during the wait, and with it the freshness from before.
            if options.mode == ReadMode::Consistent
                || (options.mode == ReadMode::Default && !freshness.known_leader)
            {
                freshness = self.agent.consensus.barrier(options.mode).await?;
            }
        }
        self.snapshot(request, &topic, index, &options, freshness).await
    }

    /// As [`Api::read`]; with `?cached` from this agent's own copy, without asking the leader. That copy follows the leader all
    /// the time, so its age is the time since the last contact.
    pub(super) async fn read_cached(
        &self,
        request: &Request,
        topic: Topic,
        index: impl Fn(&Catalog) -> u64,
    ) -> Result<Read, HttpError> {
        let Some(control) = request.cached()? else { return self.read(request, topic, index).await };
        let options = ReadOptions { mode: ReadMode::Stale, ..request.read_options(&self.agent.identity)? };
        let consensus = &self.agent.consensus;
        let age = consensus.freshness().last_contact;
        let mut source = Source::Copy(age);
        if !control.takes(age) {
            match consensus.barrier(ReadMode::Default).await {
                Ok(_) => source = Source::Fetched,
                Err(_) if control.takes_after_error(age) => {}
                Err(error) => return Err(error.into()),
            }
        }
        if options.index > 0 && self.index_for(request, &topic, &index) <= options.index {
            source = Source::Fetched;
            self.wait(request, &topic, &options, &index).await;
        }
        let read = self.snapshot(request, &topic, index, &options, consensus.freshness()).await?;
        Ok(Read { source: Some(source), ..read })
    }

    /// The index now, of what the caller may read.
    fn index_for(&self, request: &Request, topic: &Topic, index: impl Fn(&Catalog) -> u64) -> u64 {
        let replica = &self.agent.replica;
        if request.caller.is_restricted() {
            index(&request.caller.look(replica, extent(topic)).part)
        } else {
            index(&replica.load())
        }
    }

    /// Waits until the index of what the caller may read rises. Changes that he may not see do not end the wait.
    async fn wait(
        &self,
        request: &Request,
        topic: &Topic,
        options: &ReadOptions,
        index: &impl Fn(&Catalog) -> u64,
    ) {
        let look = |catalog: &Catalog| {
            let is_restricted = request.caller.is_restricted();
            (if is_restricted { self.index_for(request, topic, index) } else { index(catalog) }, ())
        };
        blocking(&self.agent.replica, topic.clone(), options.index, options.wait, look).await;
    }

    /// One state of the catalog for the index and the body.
    async fn snapshot(
        &self,
        request: &Request,
        topic: &Topic,
        index: impl Fn(&Catalog) -> u64,
        options: &ReadOptions,
        freshness: Freshness,
    ) -> Result<Read, HttpError> {
        let replica = &self.agent.replica;
        let seen = if options.index > 0 && request.caller.is_restricted() {
            // The token may have been revoked during the wait.
            let caller = self.agent.acl.caller(request.caller.secret().clone()).await?;
            caller.look(replica, extent(topic))
        } else {
            request.caller.look(replica, extent(topic))
        };
        request.hide(|| hides(&seen, topic));
        let Visible { whole, part } = seen;
        let meta = ReadMeta { index: index(&part), freshness, consistency: Some(options.mode) };
        let catalog = if request.is_for_peer() { Arc::default() } else { part };
        Ok(Read { catalog, whole, meta, source: None })
    }

    /// The answer with a whole listing. Its body is kept for the next request, unless callers get different ones.
    pub(super) async fn listing(
        &self,
        request: &Request,
        listing: Listing,
        read: &Read,
        encode: impl FnOnce(&mut Vec<u8>, &Catalog),
    ) -> Answer {
        if request.caller.is_restricted() {
            return read.json_of_all(encode).await;
        }
        let index = read.meta.index;
        if let Some(body) = self.cache.kept(listing, index) {
            return read.answer(body);
        }
        let body = || self.cache.get(listing, index, |out| encode(out, &read.catalog));
        read.answer(compute(read.is_large(), body).await)
    }

    /// Reads the catalog for a path without blocking queries, where Consul always reports index 1.
    pub(super) async fn read_now(&self, request: &Request) -> Result<Read, HttpError> {
        let options = request.read_options(&self.agent.identity)?;
        let freshness = self.fresh(&options).await?;
        let meta = ReadMeta { index: 1, freshness, consistency: Some(options.mode) };
        let Visible { whole, part } = request.caller.look(&self.agent.replica, Extent::ReadableNodes);
        Ok(Read { catalog: part, whole, meta, source: None })
    }

    async fn fresh(&self, options: &ReadOptions) -> Result<Freshness, HttpError> {
        let consensus = &self.agent.consensus;
        if options.mode != ReadMode::Stale {
            return Ok(consensus.barrier(options.mode).await?);
        }
        let freshness = consensus.freshness();
        match options.max_stale {
            Some(max) if freshness.last_contact > max => Ok(consensus.barrier(ReadMode::Default).await?),
            _ => Ok(freshness),
        }
    }
}

/// Whether a row matches the filter, which needs the row as JSON.
pub(super) fn fits(filter: Option<&RowFilter<'_>>, write: impl FnOnce(&mut Vec<u8>)) -> bool {
    let Some(filter) = filter else { return true };
    let mut row = Vec::new();
    write(&mut row);
    filter.matches(&row)
}

/// Writes a list of the rows that match.
pub(super) fn list<T>(
    out: &mut Vec<u8>,
    filter: Option<&RowFilter<'_>>,
    items: impl IntoIterator<Item = T>,
    write: impl Fn(&mut Vec<u8>, T),
) {
    let Some(filter) = filter else { return json::list(out, items, write) };
    let rows = items.into_iter().filter_map(|item| {
        let mut row = Vec::new();
        write(&mut row, item);
        filter.matches(&row).then_some(row)
    });
    json::list(out, rows, |out, row| out.extend_from_slice(&row));
}
