//! The released paths below `corediscover::model`.

pub mod api;
pub mod catalog;
pub mod doctor;
pub mod election;
pub mod fleet;
pub mod provision;
pub mod registration;
pub mod scheduler;

pub mod acl {
    pub use corediscover_base::secret::{Secret, SecretHash, TokenGroup};
    pub use corediscover_catalog::acl::{
        ANONYMOUS, Access, Announcement, DefaultPolicy, DownPolicy, Enforcement, Identity, Kind, Level,
        MachineToken, Permissions, ResolveToken, ResolveToken as WhoIs, Resource, Rules, SECURITY_PATH,
        SecurityMode, SecurityStatus, Settings, TAG_ACL_CACHE, TAG_ACL_POLICY, TAG_SECURE, Tokens,
        discovery_rules,
    };
    pub mod audit {
        pub use corediscover_catalog::acl::audit::{AuditReport, AuditedRequest, UNKNOWN_TOKEN};
    }
    pub mod explain {
        pub use corediscover_catalog::acl_explain::{
            Decision, Precedence, RoleLink, Rule, Source, SourceKind, TokenRules, decide,
        };
    }
    pub mod login {
        pub use corediscover_catalog::acl::jwt::{Attributes, JwtConfig, KEYS_MAX, KeySource, LoginError};
        pub use corediscover_catalog::login::{Bindings, Jwt, RULES_MAX, bind, check_rule};
    }
    pub mod rules {
        pub use corediscover_catalog::acl::rules::{RulesError, for_storage, parse, translate, warnings};
    }
    pub mod templates {
        pub use corediscover_catalog::acl::templates::{NODE, SERVICE, TEMPLATES, Template};
    }
}
pub mod address {
    pub use corediscover_base::address::{
        AddressSource, AddressSourceError, CandidateAddress, CandidateAddress as Considered, Choice, Facts,
        Flags, InterfaceAddress, Objection, Refusal, Verdict, choose, choose_default, choose_public_v6,
        interface_name, is_container_interface, objection,
    };
    pub mod networks {
        pub use corediscover_base::address::networks::{
            Network, NetworkError, is_forwarded, is_link_local, is_of_rfc, is_private, known_rfcs,
        };
    }
    pub mod template {
        pub use corediscover_base::address::template::{
            TEMPLATE_BYTES_MAX, Template, TemplateError, expand, parse,
        };
    }
    pub mod variables {
        pub use corediscover_base::address::variables::{FILE_BYTES_MAX, Kind, Variable, meaning, parse};
    }
}
pub mod architecture {
    pub use corediscover_base::architecture::{Architecture, NotAProgram, UnknownArchitecture};
}
pub mod cluster_key {
    pub use corediscover_base::cluster_key::{
        ClusterKey, KEY_ID_BYTES, KeyId, NoKeyId, PROOF_BYTES, WrongKey,
    };
}
pub mod configuration {
    pub mod item {
        pub use corediscover_base::configuration::item::{Converted, Item};
    }
    pub mod json {
        pub use corediscover_base::configuration::json::{JsonError, Repeated, parse};
    }
    pub mod table {
        pub use corediscover_base::configuration::table::{Keys, Row, Support, find};
    }
}
pub mod count {
    pub use corediscover_base::count::{counted, roughly};
}
pub mod diff {
    pub use corediscover_base::diff::{unified, unified_exact};
}
pub mod dns {
    pub use corediscover_base::dns::{
        Answer, Name, NameError, Rcode, Record, RecordData, RecordType, RecursorQuery,
        RecursorQuery as Outside, Soa,
    };
    pub use corediscover_dns::model::{
        AddressIndex, Candidates, LargeService, Network, Policy, Queries, Question, SoaPolicy, Target,
        Transport, View, Zones, answer, answer_remote, bytes_max, datacenter_in, depends_on_client, fit,
        is_healthy, is_host_address, records_needed,
    };
    pub mod wire {
        pub use corediscover_base::dns::wire::{
            Edns, HEADER_BYTES, Head, MESSAGE_BYTES_MAX, Query, encode, encode_query, parse_query,
            question_end,
        };
    }
}
pub mod duration {
    pub use corediscover_base::duration::{DurationError, format, parse, parse_positive, without_unit};
}
pub mod explain {
    pub use corediscover_dns::explain::{
        Chain, Explanation, Facts, Kind, Link, Lookup, State, Step, Suggestion, explain, service_in,
    };
    pub mod containers {
        pub use corediscover_dns::explain::containers::{Machine, add};
    }
}
pub mod federation {
    pub use corediscover_catalog::federation::{
        DatacenterView, IS_FEDERATED, PATH, PORT, Problem, RemoteRow, RemoteRows, ReplicationStatus, Report,
        ServerView, translate_json,
    };
    pub use corediscover_catalog::state::tables::datacenters::{
        DATACENTERS_MAX, Record, Refusal, SERVERS_MAX, WanServer,
    };
}
pub mod glob {
    pub use corediscover_base::glob::{glob, is_pattern};
}
pub mod hcl {
    pub use corediscover_base::hcl::{HclError, insert, parse, parse_with_lines};
}
pub mod health {
    pub use corediscover_catalog::health::{
        ACCEPT, CheckDefinition, CheckKind, Failure, MAINTENANCE_KIND, NODE_MAINTENANCE, OUTPUT_BYTES_MAX,
        ProbeTls, SERVICE_MAINTENANCE_PREFIX, Tail, Thresholds, Ttl, USER_AGENT, alias_result, cap_head,
        connected, dial_failure, exit_status, http_answer, http_failure, http_status, is_maintenance,
        maintenance_check, maintenance_id, timed_out,
    };
}
pub mod history {
    pub use corediscover_catalog::history::{Change, Subject, compare};
}
pub mod host_facts {
    pub use corediscover_base::host_facts::{Entry, Holder, Listener, Protocol, Purpose, Socket};
}
pub mod import {
    pub use corediscover_snapshot::import::{
        COMMANDS_MAX, LeftOut, Lock, MIRROR_OF, NodeRows, PackedError, REQUEST_BYTES_MAX, ROUTE, RecordError,
        RecordStats, Rejection, Report, VALUES_MAX, apply, check, check_encoding, convert,
    };
    pub mod agent_files {
        pub use corediscover_snapshot::import::agent_files::{StoredCheck, check, service, warnings};
    }
}
pub mod installation {
    pub use corediscover_base::installation::{DATA_DIR, DATA_DIR_VARIABLE, TEMPLATES_FOLDER, USER_VARIABLE};
}
pub mod key_ring {
    pub use corediscover_base::cluster_key::{
        ClusterKey, KEY_ID_BYTES, KeyId, NoKeyId, PROOF_BYTES, WrongKey,
    };
    pub use corediscover_base::key_ring::{KEYS_MAX, KeyRing, NoRingState, PlainText, RingError, RingState};
}
pub mod limits {
    pub use corediscover_catalog::cost::cost_of;
    pub use corediscover_catalog::limits::{
        Addition, CHECKS_MAX, LimitError, Repeats, bound_report, check_definition, check_operation,
        check_registration, check_session, prepare_changes, service_definition,
    };
}
pub mod lines {
    pub use corediscover_base::lines::Lines;
}
pub mod membership {
    pub use corediscover_base::tags::TagMap;
    pub use corediscover_gossip::{
        Change, Config, DATAGRAM_BYTES_MAX, Event, FRAME_BYTES_MAX, Input, JoinFailure, Locked, Member,
        MemberList, MemberStatus, NAME_BYTES_MAX, NOTE_BYTES_MAX, Note, NoteTooLong, Opened, OtherCluster,
        Output, PROTOCOL_VERSION, ROLE_SERVER, Refusal, RoundTrip, Sealer, Secrets, StreamFailure, Swim,
        TAG_BOUND, TAG_CLUSTER, TAG_EPOCH, TAG_KEYS, TAG_NODE_ID, TAG_ORIGIN, TAG_ROLE, TAGS_BYTES_MAX, TICK,
        Tags, TagsTooLong, USER_EVENT_BYTES_MAX, UserEvent, UserEventId, is_refusal, open, who_answered,
        who_are_you,
    };
}
pub mod meta_limits {
    pub use corediscover_base::meta_limits::{
        META_KEY_BYTES_MAX, META_PAIRS_MAX, META_RESERVED_PREFIX, META_VALUE_BYTES_MAX,
    };
}
pub mod names {
    pub use corediscover_base::names::{
        ClusterId, DNS_LABEL_BYTES_MAX, DOMAIN_BYTES_MAX, Datacenter, MachineId, NameError, hidden_from_dns,
        is_dns_label, is_uuid, uuid_text,
    };
}
pub mod other_cluster {
    pub use corediscover_gossip::other_cluster::{
        NO_KEY, Place, advice, advice_on_keys, key_there, moving_command, symptom,
    };
}
pub mod pace {
    pub use corediscover_base::pace::{MEMBERS_WITHOUT_PAUSE, pause};
}
pub mod protection {
    pub use corediscover_base::protection::{
        Certificates, Defect, DefectKind, KEY, Listener, PARAMETER, Protection, Rejection, Service, Validity,
    };
}
pub mod protocol {
    pub use corediscover_base::protocol::{CURRENT, FIRST, TAG, of_tags};
}
pub mod proxy {
    pub use corediscover_proxy::model::{
        AssumedFlags, Build, COMMANDS_MAX, Change, Command, DesiredRouting, DesiredRouting as Wanted, Group,
        Groups, Instance, InstanceId, Kind, LIMIT_KEYS, Limits, Listeners, Member, Process, Report, Rules,
        Services, Settings, Site, Wire, config, config_for, groups, instances, map, refusal, request,
        services_of,
    };
}
pub mod reboot {
    pub use corediscover_catalog::reboot::{Denial, MIN_HEALTHY, alarm, decide, is_over};
}
pub mod regexp {
    pub use corediscover_base::regexp::{Bounded, Budget, COMPILED_BYTES_MAX, LimitError, compile};
}
pub mod remote_exec {
    pub use corediscover_catalog::remote_exec::{Announcement, Answer, EVENT, Job, PREFIX};
}
pub mod reserved {
    pub use corediscover_catalog::reserved::{is_built_in_check, owner_of_check, owners_of_service};
}
pub mod resolved {
    pub use corediscover_resolver::model::{
        CONTAINERS, CONTAINERS_SINCE, DELEGATE, DROP_IN, KEEP_SERVERS, LINK, LINK_ADDRESS, Mode, ModeError,
        PACKAGES, PORTS_SINCE, RESOLVER, STANDARD_PORT, Target, UNMANAGED, UNSETTLED, container_addresses,
        containers, machine_wide, unmanaged, version,
    };
    pub mod bridge {
        pub use corediscover_resolver::model::bridge::{BridgeError, check, highest_hosts};
    }
    pub mod docker {
        pub use corediscover_resolver::model::docker::{
            BRIDGE_ADDRESS, DAEMON_FILE, DaemonFileError, START_FLAG, TOLD, UNREAD, bridge, is_all_ours,
            start_of, with_server, without_server,
        };
    }
    pub mod firewall {
        pub use corediscover_resolver::model::firewall::{BRIDGE_PREFIX, Chain, Firewall, LIST_CHAINS};
    }
    pub mod podman {
        pub use corediscover_resolver::model::podman::{
            DROP_IN, DROP_INS, SETTINGS, names_resolver, setup_command,
        };
    }
}
pub mod shell {
    pub use corediscover_base::shell::{command_line, quote};
}
pub mod shuffle {
    pub use corediscover_base::shuffle::shuffle;
}
pub mod snapshot_file {
    pub use corediscover_snapshot::snapshot_file::{
        Meta, PackedSnapshot, SnapshotFile, SnapshotFileError, check_archive, read, read_if_from_consul,
        write,
    };
    pub mod units {
        pub use corediscover_scheduler::model::restore::{
            UnitRestore, are_restored_into, without_their_data,
        };
    }
}
pub mod sync {
    pub use corediscover_catalog::sync::{
        BATCH_COMMANDS_MAX, Blocked, CheckRegistration, GOSSIP_PORT_CHECK, GossipPort, LeaderView,
        NotTimerOwner, NotTimerOwner as NotCounting, Owned, STORAGE_CHECK, Scope, ServiceRegistration,
        Timekeeper, UNHEARD_GRACE, agent_node, check_row, dead_nodes, full_sync_interval, management_token,
        next_expiry, overridden_tags, plan, plan_acl, plan_gossip_port, plan_members, plan_storage,
    };
    pub mod servers {
        pub use corediscover_catalog::sync::servers::{
            Action, AutopilotState, AutopilotState as Steward, CANCELLED, COOL_DOWN, ConfiguredServer,
            DataSummary, DataSummary as Holdings, Health, MembershipStatus, MembershipStatus as Standing,
            Mode, Obstacle, Policy, Proposal, REPLACEMENTS_PER_HOUR_MAX, ROLE_CLIENT, Replacement, Report,
            RequestRejected, RequestRejected as NotNow, SERVERS_MAX, ServerChange, ServerMember,
            ServerReport, ServerSettings, TAG_DATACENTER, TAG_EXPECT, TAG_NOMINATION, TAG_OBSTACLE,
            TAG_RAFT_ID, TAG_RPC_PORT, TAG_SERVER_SETTINGS, TAG_SPARE, View, usable, why_no_client_can_serve,
        };
        pub use corediscover_gossip::{ROLE_SERVER, TAG_CLUSTER, TAG_EPOCH, TAG_NODE_ID, TAG_ROLE};
    }
}
pub mod template {
    pub use corediscover_template::model::{
        Answer, AnswerError, Facts, FileToWrite, Language, Operation, Options, Phase, Question, Rendered,
        Scope, Template, TemplateError, VaultQuery,
    };
}
pub mod text {
    pub use corediscover_base::text::{NotText, decode, is_wrong_quote};
}
pub mod unit_file {
    pub use corediscover_base::unit_file::{
        LINE_BYTES_LIMIT, Position, Remark, UnitOption, command_words, hash, lines, parse,
        resolve_specifiers, template_of, unit_options, words,
    };
}
pub mod unit_name {
    pub use corediscover_base::unit_name::{fault, is_template};
}
pub mod url {
    pub use corediscover_base::url::{escape, escape_query, find_invalid_escape, unescape};
}
pub mod version {
    pub use corediscover_base::version::{
        CONSUL_TEMPLATE_VERSION, CONSUL_VERSION, REVISION, VERSION, own_version,
    };
}
pub mod watch {
    pub use corediscover_catalog::watch::{
        Answer, AnswerError, Change, Follower, Parameters, Question, Watch, WatchError,
    };
}
