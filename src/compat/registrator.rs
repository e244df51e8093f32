//! The released paths below `corediscover::registrator`.

pub use corediscover_registrator::{
    CommandError, Consul, ConsulKeys, Deregister, DockerEngine, Engine, EngineVersion, FakeEngine,
    FakeEngine as Twin, Identity, KeyRegistry, KeyStore, Listing, Registry, RegistryUri, RegistryUriError,
    SOCKET_DEFAULT, Settings, a_container, bridge_address, engine_with_units, run, survey, version,
    with_units,
};
