//! The released paths below `corediscover::model::catalog`.

pub use corediscover_catalog::state::{
    Applied, Autopilot, Awaited, CONSUL_SERVICE, Catalog, CatalogError, Changes, Check, CheckRows, Command,
    Condition, Departure, Depth, Deregistration, Extent, Holder, Indexed, Instance, Key, KvAnswer, KvDelete,
    KvEntry, KvQuery, KvRead, KvRows, KvWrite, Listed, Mesh, Node, NodeRegistration, NodeRow, Nomination,
    Outcome, OwnersDigest, Purpose, Registration, Reply, RowVerb, SERF_HEALTH, Selection, ServerAnswer,
    ServerQuery, ServerRows, ServerTable, ServersCommand, Service, ServiceAddress, ServiceRow, Settlement,
    SharedTags, SnapshotError, Status, Swap, TXN_RESULT_BYTES_MAX, Table, TableCommand, TableIndexes,
    TableName, TxnAnswer, TxnError, TxnOp, TxnRow, Visible, Weights, key_of,
};
pub mod tables {
    pub use corediscover_catalog::state::{Applied, Holder, Indexed, Listed, Table, TableCommand, TableName};
    pub mod acl {
        pub use corediscover_catalog::state::tables::acl::{
            AclAuthMethodCommand, AclAuthMethods, AclDelta, AclEnforcement, AclError, AclMachineCommand,
            AclMachines, AclPolicies, AclPolicyCommand, AclQuery, AclReplication, AclRevisions,
            AclRoleCommand, AclRoles, AclRow, AclSecurity, AclTokenCommand, AclTokens, AuthMethod,
            Authorization, BindingRule, ChangedTokens, Enrollment, GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY,
            Grants, Link, MachineSecrets, NodeIdentity, Policy, ReplicationCommand, ReplicationPlan, Role,
            RowId, SecurityCommand, ServiceIdentity, TemplatedPolicy, Token, TokenChanged, TokenIds, builtin,
        };
    }
    pub mod cluster_ca {
        pub use corediscover_catalog::state::tables::cluster_ca::{
            CaRoot, ClusterCa, Intermediate, SetClusterCa, SignedCertificate, SigningRequest, Subject,
            is_agent_uri,
        };
    }
    pub mod config_entries {
        pub use corediscover_catalog::state::tables::config_entries::{
            ConfigEntries, ConfigEntry, ConfigEntryCommand, needed_to_read, needed_to_write,
        };
    }
    pub mod coordinates {
        pub use corediscover_catalog::state::tables::coordinates::{CoordinateUpdate, Coordinates};
        pub mod vivaldi {
            pub use corediscover_catalog::state::tables::coordinates::vivaldi::{
                Coordinate, DIMENSIONS, Estimator, Unusable,
            };
        }
    }
    pub mod datacenters {
        pub use corediscover_catalog::state::tables::datacenters::{Datacenters, DatacentersCommand, Mode};
    }
    pub mod prepared_queries {
        pub use corediscover_catalog::state::tables::prepared_queries::{
            DnsOptions, Failover, FailoverTarget, HIDDEN, LimitError, NAME_PREFIX_MATCH, NEAR_AGENT,
            NEAR_CLIENT, PreparedQueries, PreparedQuery, PreparedQueryCommand, PreparedQueryError,
            ServiceQuery, Source, SyntaxError, Template, TemplateError, check,
        };
    }
    pub mod reboot_lock {
        pub use corediscover_catalog::state::tables::reboot_lock::{Grant, RebootLock, RebootLockCommand};
    }
    pub mod restoring {
        pub use corediscover_catalog::state::tables::restoring::{RestorePart, Restoring};
    }
    pub mod schedule {
        pub use corediscover_catalog::schedule::{Decision, Schedule, ScheduleCommand};
    }
    pub mod sessions {
        pub use corediscover_catalog::state::tables::sessions::{
            Behavior, LockDelay, Session, SessionCommand, Sessions, session_id,
        };
    }
}
