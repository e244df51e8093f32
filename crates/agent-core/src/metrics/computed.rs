//! The definitions of the gauges, whose values `telemetry::gauges` computes on demand.

/// A gauge's Consul name without the prefix, its help text, and the names of its labels.
pub(crate) struct Definition<const LABELS: usize> {
    pub(crate) name: &'static str,
    pub(crate) help: &'static str,
    pub(crate) labels: [&'static str; LABELS],
}

macro_rules! gauges {
    ($all:ident: $($gauge:ident $name:literal $labels:tt $help:literal;)*) => {
        $(pub(crate) const $gauge: Definition<{ <[&str]>::len(&$labels) }> =
            Definition { name: $name, help: $help, labels: $labels };)*
        #[cfg(test)]
        pub(crate) const $all: &[(&str, &[&str], &str)] = &[$(($name, &$labels, $help)),*];
    };
}

gauges! { OF_AGENTS:
    MEMBERS           "memberlist.node.instances" ["node_state"] "Members by their state: alive, dead or left.";
    QUERIES_BLOCKING  "rpc.queries_blocking"      [] "Blocking queries waiting at this agent.";
    SYNC_PENDING      "agent.sync_pending"        []
        "1 while a change of this agent's services or checks has not reached the catalog.";
    ALLOCATED         "runtime.alloc_bytes"       [] "Bytes allocated and in use.";
    RESIDENT          "runtime.sys_bytes"         [] "Resident memory of the process, including its code.";
    TASKS             "runtime.num_goroutines"    [] "Running or waiting async tasks.";
    VERSION           "version"                   ["version"] "The version of Consul that clients see.";
}

gauges! { OF_SERVERS:
    IS_LEADER         "server.isLeader"           [] "1 if this server is the leader.";
    APPLIED_INDEX     "raft.applied_index"        [] "Index of the last Raft log entry applied on this server.";
    LAST_INDEX        "raft.last_index"           [] "Index of the last Raft log entry on this server.";
    SERVERS           "members.servers"           ["datacenter"] "Servers that are alive.";
    CLIENTS           "members.clients"           ["datacenter"] "Client agents that are alive.";
    NODES             "state.nodes"               ["datacenter"] "Nodes in the catalog.";
    SERVICES          "state.services"            ["datacenter"] "Distinct service names in the catalog.";
    INSTANCES         "state.service_instances"   ["datacenter"] "Service instances in the catalog.";
    KV_ENTRIES        "state.kv_entries"          ["datacenter"] "Entries in the KV store.";
    CONFIG_ENTRIES    "state.config_entries"      ["datacenter"] "Configuration entries.";
    SESSIONS          "session_ttl.active"        [] "Sessions with a TTL.";
    UNITS             "scheduler.units"           [] "Units in the scheduler's table.";
    UNPLACED          "scheduler.unplaced"        [] "Units that fit on no machine.";
    OUTAGE            "scheduler.outage"          [] "1 while more than half of the machines are silent.";
    ONLINE            "scheduler.online"          ["node"] "1 if the machine sends heartbeats.";
    COPIES            "scheduler.copies"          ["node", "health"]
        "Units by machine and health: ready, pending, failed or refused.";
    ACME_EXPIRY       "acme.expiry"               ["name"]
        "Unix time at which the ACME certificate expires; 0 if there is none yet.";
    ACME_FAILING      "acme.failing"              ["name"] "1 if the last attempt to get a certificate failed.";
    LAST_SAVED        "snapshots.last_saved"      [] "Unix time of this server's newest scheduled snapshot.";
    LAST_UPLOADED     "snapshots.last_uploaded"   [] "Unix time of the newest uploaded snapshot.";
    WAN_SERVERS       "wan.servers"               ["datacenter"] "Servers of another datacenter that this server reaches.";
    WAN_RTT           "wan.rtt"                   ["datacenter"] "Round-trip time to another datacenter in milliseconds.";
}

gauges! { OF_LEADERS:
    HEALTHY           "autopilot.healthy"                    [] "1 if all servers are healthy.";
    FAILURE_TOLERANCE "autopilot.failure_tolerance"          [] "Servers that may fail before quorum is lost.";
    REPLICATION       "leader.replication.acl-tokens.status" [] "1 while ACL replication works.";
    REPLICATION_INDEX "leader.replication.acl-tokens.index"  [] "The primary's ACL index that was replicated last.";
}
