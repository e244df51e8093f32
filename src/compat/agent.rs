//! The released paths below `corediscover::agent`.

pub use corediscover_agent::config::PEERS_FILE;
pub use corediscover_agent::{
    Agent, AgentState, Birth, GOSSIP_BIRTH_FILE, GOSSIP_BIRTH_FORMAT, KEY_RING_FILE, KEY_RING_FORMAT,
    NextKey, PEERS_FORMAT, reset_data, was_server,
};
pub use corediscover_raft::rpc::probe;
pub mod acl {
    pub use corediscover_agent_core::acl::{
        Acl, Caller, Denied, DnsFilter, DnsFilter as DnsSight, DnsView, DnsView as Seen, PolicyFile, Setup,
        TokenKind, begun,
    };
}
pub mod checks {
    pub use corediscover_local::checks::{AgentTls, Connectors, start};
}
pub mod config {
    pub use corediscover_agent::config::{
        Acl, AclFragment, AutopilotFragment, CheckPolicy, CheckTls, Connect, ConnectFragment, ConsulImage,
        Definition, Dialect, DnsTtl, Encrypt, EncryptFragment, Fragment, GivenKey, HttpAddress, HttpFragment,
        HttpRules, KEYS, LogFragment, PROTECTION_FILE, Ports, PostSettings, RpcTls, Settings, Soa, Source,
        TelemetryFragment, Tls, TlsFragment, Wan, WanFragment, WatchDefinition, WatchHandler, parse_file,
        read_paths, remember_acls, remember_protection,
    };
    pub use corediscover_base::configuration::table::Support;
}
pub mod consensus {
    pub use corediscover_raft::consensus::{
        FOLDER, Leader, LogEnd, LogState, NEXT_FOLDER, NodeId, Peer, Server, Settings, owner_of,
        prepare_successor, prepare_successor_of_replica, refuse_copy,
    };
}
pub mod dns {
    pub use corediscover_dns::{Bound, Counters, DnsSettings, Strategy, bind, start};
}
pub mod federation {
    pub use corediscover_agent_core::federation::Federation;
}
pub mod handle {
    pub use corediscover_agent_core::handle::{
        AgentHandle, AutopilotHandle, AutopilotHandle as Steward, Blocking, ClusterKeys, Consensus,
        ConsensusState, ConsensusStatus, Freshness, History, Identity, JoinReport, Keys, Leaving, Local,
        LocalChange, LocalChangeError, LocalError, MEETS_IN_ETCD, Maintenance, Members, NoLeader,
        NoSuchMember, Order, OrderError, OrderReply, Peer, ProbeBoard, ProbeOrder, ProbeOrders, ProposeError,
        ReadError, ReadMode, ReloadRequest, Replica, RoundTrips, ServerRead, ServerSelector,
        ServerSelector as Which, Topic, UserEvents, Watch, blocking,
    };
}
pub mod http {
    pub use corediscover_http::{
        Access, Address, AddressError, BlockingLimits, BlockingLimits as Waits, InProcessApi,
        InProcessApi as Inside, InsideReply, Limits, Listeners, Permission, ResponseHeaders, Route, Settings,
        UiAccess, bind, routes, run, start, start_with,
    };
}
pub mod leader {
    pub use corediscover_agent::tasks::leader::{
        AclDuty, MembersReceiver, Settings, follow_dead_nodes, start,
    };
}
pub mod local {
    pub use corediscover_local::local::{CHECK_UPDATE_INTERVAL, ConfiguredCheck, LocalState, Settings};
}
pub mod login {}
pub mod membership {
    pub use corediscover_agent::membership::{
        BoundGossip, Gossip, Joining, PORT, PeerIdentity, PeerIdentity as Found, Settings,
    };
}
pub mod protection {
    pub use corediscover_agent::protection::tls_files;
    pub use corediscover_agent_core::protection::Inspector;
}
pub mod replica {
    pub use corediscover_raft::replica::{Client, Settings};
}
pub mod rpc {
    pub use corediscover_agent_core::codec::{RemoteError, decode, encode};
    pub use corediscover_raft::rpc::{
        Answer, Barrier, CONNECT_WAIT, Certificates, Channel, Connection, Encryption, FRAME_BYTES_MAX,
        HANDSHAKE_WAIT, Handler, Hello, Identity, Link, Listener, Method, PROTOCOL_VERSION, Request,
        RequiredCredential, RequiredCredential as Needed, Router, RpcError, server_read,
    };
    pub mod messages {
        pub use corediscover_raft::rpc::messages::{
            FollowEvent, FollowQuestion, KvReadAnswer, KvReadQuestion, OrderAnswer, PromiseAnswer,
            PromiseQuestion, ProposeAnswer, ReadIndex, ReadIndexAnswer, ReadIndexQuestion, ServerReadAnswer,
        };
    }
}
pub mod telemetry {
    pub use corediscover_agent_core::telemetry::{Metrics, Settings};
}
pub mod watches {
    pub use corediscover_agent::watches::{INDEX_VARIABLE, Post, input};
}
