//! The proxy's ACME certificates: `follow` fetches them from the agent, and `store` passes them to HAProxy.

mod follow;
mod own;
mod store;

pub(crate) use self::follow::Follower;
pub(crate) use self::store::CertificateStore;
