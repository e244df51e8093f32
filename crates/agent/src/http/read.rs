//! Catalog reads: apply the consistency mode, wait if it is a blocking query, then take one snapshot for both
//! index and body.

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
use super::response::{ApiResponse, ReadMeta};
use crate::handle::{Freshness, ReadMode, Topic, blocking};

/// The row count above which a response is slow to build: encoding takes milliseconds, and filtering ten
/// times as long.
pub(super) const ROWS_MANY: usize = 1000;
/// The body size in bytes above which a response is slow to build.
pub(super) const BYTES_MANY: usize = 1 << 20;

/// A catalog snapshot that meets the request's consistency mode, with the metadata for the response headers.
pub(super) struct Read {
    /// The part that the caller may read.
    pub(super) catalog: Arc<Catalog>,
    /// The unfiltered catalog, for handlers that check permissions per item.
    pub(super) whole: Arc<Catalog>,
    pub(super) meta: ReadMeta,
    /// For `?cached`: the source of the data.
    pub(super) source: Option<Source>,
}

impl Read {
    /// Builds a response whose body is encoded from this catalog.
    pub(super) fn json(&self, encode: impl FnOnce(&mut Vec<u8>, &Catalog)) -> ApiResponse {
        let mut out = Vec::with_capacity(1024);
        encode(&mut out, &self.catalog);
        self.answer(out)
    }

    /// Like [`Read::json`], for a body built from the possibly many instances of a service.
    pub(super) async fn json_of_service(
        &self,
        name: &str,
        encode: impl FnOnce(&mut Vec<u8>, &Catalog),
    ) -> ApiResponse {
        let is_long = self.catalog.service(name).is_some_and(|row| row.instances.len() >= ROWS_MANY);
        compute(is_long, || self.json(encode)).await
    }

    /// Like [`Read::json`], for a body built from all nodes, services or checks.
    pub(super) async fn json_of_all(&self, encode: impl FnOnce(&mut Vec<u8>, &Catalog)) -> ApiResponse {
        compute(self.is_large(), || self.json(encode)).await
    }

    /// Whether iterating over the whole catalog takes long enough to delay other tasks.
    pub(super) fn is_large(&self) -> bool {
        let mut rows = 0;
        self.catalog.nodes().any(|node| {
            rows += 1 + node.services.len() + node.checks.len();
            rows >= ROWS_MANY
        })
    }

    /// Marks the response as filtered if ACLs hide any of the rows that `count` counts.
    pub(super) fn note_hidden(&self, request: &Request, count: impl Fn(&Catalog) -> usize) {
        request.hide(|| !request.is_for_peer() && count(&self.whole) > count(&self.catalog));
    }

    /// Builds a response with an already encoded body.
    pub(super) fn answer(&self, body: impl Into<Bytes>) -> ApiResponse {
        ApiResponse::json(body).meta(self.meta).source(self.source)
    }
}

/// Selects the nodes that a read of this topic considers.
fn extent(topic: &Topic) -> Extent {
    if *topic == Topic::Services { Extent::AllNodes } else { Extent::ReadableNodes }
}

/// Whether ACLs hide any row of a topic.
fn hides(seen: &Visible, topic: &Topic) -> bool {
    match topic {
        Topic::Nodes => seen.hides_nodes(),
        Topic::Services => seen.hides_services(),
        Topic::Discovery => seen.hides_discovery(),
        Topic::Node(node) => seen.hides_of_node(node),
        Topic::Service(service) => seen.hides_of_service(service),
        // Only the handlers know which rows were requested: see `Read::note_hidden`.
        Topic::Checks | Topic::Table(_) | Topic::Key(_) | Topic::KeyPrefix(_) | Topic::Servers => false,
    }
}

impl Api {
    /// Reads the catalog with the request's options. A blocking query is woken by changes to `topic` and
    /// waits until `index` increases.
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
            // The leader may have been lost during the wait, which invalidates the earlier barrier.
            if options.mode == ReadMode::Consistent
                || (options.mode == ReadMode::Default && !freshness.known_leader)
            {
                freshness = self.agent.consensus.barrier(options.mode).await?;
            }
        }
        self.snapshot(request, &topic, index, &options, freshness).await
    }

    /// Like [`Api::read`], but with `?cached` reads the local replica without contacting the leader. The
    /// replica follows the leader continuously, so its age is the time since the last contact.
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

    /// The current index of the data that the caller may read.
    fn index_for(&self, request: &Request, topic: &Topic, index: impl Fn(&Catalog) -> u64) -> u64 {
        let replica = &self.agent.replica;
        if request.caller.is_restricted() {
            index(&request.caller.look(replica, extent(topic)).part)
        } else {
            index(&replica.load())
        }
    }

    /// Waits until the index of the data that the caller may read increases. Changes hidden from the caller
    /// do not end the wait.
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

    /// Takes one catalog snapshot for both the index and the body.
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

    /// Builds the response for a full listing. The body is cached, unless ACLs make it differ between callers.
    pub(super) async fn listing(
        &self,
        request: &Request,
        listing: Listing,
        read: &Read,
        encode: impl FnOnce(&mut Vec<u8>, &Catalog),
    ) -> ApiResponse {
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

/// Writes a JSON list of the matching rows.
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
