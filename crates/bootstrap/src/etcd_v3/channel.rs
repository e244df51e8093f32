//! Connects to one endpoint of etcd through our resolver. The client library's own channel would call `getaddrinfo`.

use std::sync::{Arc, OnceLock};

use corediscover_host::names;
use etcd_client::{BalancedChannelBuilder, Channel, Client, ConnectOptions, Error};
use parking_lot::Mutex;
use tokio::sync::mpsc::{self, Sender};
use tonic::transport::channel::Change;
use tonic::transport::{Endpoint, Uri};
use tower::util::BoxCloneSyncService;
use tower::{BoxError, ServiceExt as _};

pub(super) async fn connect(url: &str, options: ConnectOptions) -> Result<Client, Error> {
    Client::connect_with_balanced_channel([url], Some(options), OneEndpoint).await
}

/// A channel builder for a single endpoint. The library only supplies the endpoint, with TLS and timeouts
/// configured, after it has built the channel, so the real channel is created by the first request.
struct OneEndpoint;

impl BalancedChannelBuilder for OneEndpoint {
    type Error = Error;

    fn balanced_channel(self, capacity: usize) -> Result<(Channel, Sender<Change<Uri, Endpoint>>), Error> {
        let (sender, receiver) = mpsc::channel::<Change<Uri, Endpoint>>(capacity);
        let shared = Arc::new((Mutex::new(receiver), OnceLock::new()));
        let service = tower::service_fn(move |request| {
            let (receiver, channel) = &*shared;
            let open = || match receiver.lock().try_recv() {
                Ok(Change::Insert(_, endpoint)) => {
                    Some(endpoint.connect_with_connector_lazy(names::connector()))
                }
                _ => None,
            };
            let response = channel.get_or_init(open).clone().map(|channel| channel.oneshot(request));
            async move { Ok::<_, BoxError>(response.ok_or("the etcd client has no endpoint")?.await?) }
        });
        Ok((Channel::Custom(BoxCloneSyncService::new(service)), sender))
    }
}
