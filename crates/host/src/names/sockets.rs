//! The sockets with which hickory reaches one DNS server. Unlike hickory's own, they keep the server's IPv6 zone, and
//! the UDP socket is connected, so that a closed port fails at once instead of after the timeout.

use std::io::Result;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use hickory_resolver::net::runtime::{
    DnsUdpSocket, RuntimeProvider, TokioHandle, TokioRuntimeProvider, TokioTime,
};
use tokio::net::UdpSocket;

type Opening<T> = Pin<Box<dyn Send + Future<Output = Result<T>>>>;

#[derive(Clone)]
pub(super) struct Sockets {
    server: SocketAddr,
    tokio: TokioRuntimeProvider,
}

impl Sockets {
    pub(super) fn new(server: SocketAddr) -> Self {
        Self { server, tokio: TokioRuntimeProvider::new() }
    }
}

impl RuntimeProvider for Sockets {
    type Handle = TokioHandle;
    type Timer = TokioTime;
    type Udp = ConnectedUdp;
    type Tcp = <TokioRuntimeProvider as RuntimeProvider>::Tcp;

    fn create_handle(&self) -> TokioHandle {
        self.tokio.create_handle()
    }

    fn connect_tcp(
        &self,
        _: SocketAddr,
        local: Option<SocketAddr>,
        timeout: Option<Duration>,
    ) -> Opening<Self::Tcp> {
        self.tokio.connect_tcp(self.server, local, timeout)
    }

    fn bind_udp(&self, local: SocketAddr, _: SocketAddr) -> Opening<ConnectedUdp> {
        let server = self.server;
        Box::pin(async move {
            let socket = UdpSocket::bind(local).await?;
            socket.connect(server).await?;
            Ok(ConnectedUdp(socket))
        })
    }
}

pub(super) struct ConnectedUdp(UdpSocket);

#[async_trait]
impl DnsUdpSocket for ConnectedUdp {
    type Time = TokioTime;

    fn poll_recv_from(
        &self,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<Result<(usize, SocketAddr)>> {
        DnsUdpSocket::poll_recv_from(&self.0, context, buffer)
    }

    // Tokio wakes `recv_from` on an ICMP error, but not `poll_recv_from`.
    async fn recv_from(&self, buffer: &mut [u8]) -> Result<(usize, SocketAddr)> {
        self.0.recv_from(buffer).await
    }

    fn poll_send_to(&self, context: &mut Context<'_>, buffer: &[u8], _: SocketAddr) -> Poll<Result<usize>> {
        self.0.poll_send(context, buffer)
    }
}
