//! The exhaustive enums that release 0.4 exports outside `corediscover::model`. Do not add variants or fields to this list.

released_enums! {
    agent:
        Birth { ByGossip, Decided { cluster initial keys } }
        NextKey { Absent, Known { 0 }, Given { 0 } };
    agent::acl:
        Denied { NotFound, NotBootstrapped, NoServer, PolicyUnknown, Lacks { 0 } }
        TokenKind { Default, Agent, AgentRecovery, ConfigFileServiceRegistration, Dns, Replication };
    agent::config:
        Dialect { Json, Hcl }
        HttpAddress { Ip { 0 }, Unix { 0 } }
        Support { Works, NoEffect, NotSupported { 0 }, Protects { 0 } }
        WatchHandler { Run { 0 }, Post { 0 } };
    agent::dns:
        Strategy { Sequential, Random };
    agent::handle:
        ConsensusState { Leader, Follower, Candidate, Learner, Client }
        LocalChange { RegisterService { 0 }, DeregisterService { 0 }, RegisterCheck { 0 }, DeregisterCheck { 0 }, UpdateTtl
            { check_id status output }, Maintain { 0 } }
        LocalChangeError { Denied { 0 }, Failed { 0 } }
        LocalError { UnknownService { 0 }, UnknownCheck { 0 }, UnknownServiceOfCheck { 0 }, NotTtl { 0 }, ScriptsDisabled,
            Persist { 0 } }
        OrderError { NoLeader { 0 }, Refused { 0 } }
        OrderReply { Done, Report { 0 }, Standing { 0 }, Departing { 0 }, Renewed { 0 }, Verified { 0 }, Plan { 0 }, Signed
            { 0 } }
        ProposeError { NoLeader { 0 }, Rejected { 0 }, Uncertain { 0 }, Unavailable { 0 } }
        ReadError { NoLeader { 0 }, Failed { 0 } }
        ReadMode { Stale, Default, Consistent }
        ServerSelector { Id { 0 }, Address { 0 } }
        Topic { Nodes, Services, Checks, Discovery, Node { 0 }, Service { 0 }, Key { 0 }, KeyPrefix { 0 }, Servers, Table {
            0 }, Tokens { 0 } }
        Which { Id { 0 }, Address { 0 } };
    agent::http:
        Address { Tcp { 0 }, Unix { 0 } }
        Permission { Anyone, Visible, PerItem, AclRead, AclWrite, AgentRead, AgentWrite, EventWrite, KeyWrite, KeyringRead,
            KeyringWrite, NodeWrite, OperatorRead, OperatorWrite }
        UiAccess { Nobody, Loopback, Everybody };
    agent::membership:
        Found { Agent { 0 1 }, KeyNeeded }
        PeerIdentity { Agent { 0 1 }, KeyNeeded };
    agent::rpc:
        Answer { One { 0 }, Many { 0 } }
        Method { RaftAppend, RaftVote, RaftPreVote, RaftSnapshot, RaftTransfer, Propose, ReadIndex, KvRead, Follow, Status,
            Birth, ProposeHere, ReadIndexHere, Order, OrderHere, Promise, Read, FederatedRead, FederatedWrite }
        Needed { Key, Certificate }
        RemoteError { Unavailable { 0 }, Busy, Malformed { 0 }, Failed { 0 } }
        RequiredCredential { Key, Certificate }
        RpcError { Refused { 0 }, Unproven { needed node cluster }, Untrusted { 0 }, Unreachable { 0 }, Lost { 0 }, Timeout
            { 0 }, Remote { 0 }, TooOld { 0 } };
    agent::rpc::messages:
        FollowEvent { Snapshot { total piece }, Commands { 0 }, Alive { index freshness } }
        PromiseAnswer { Promised, Taken { founder }, Recovering, InTouch };
    bootstrap:
        Api { Auto, Only { 0 } };
    bootstrap::version:
        Space { V2, V3 }
        VersionError { Undecided, TooOld { 0 }, NotEtcd { 0 } };
    client:
        Address { Http { host port }, Https { host port }, Unix { 0 } }
        AddressError { Form { 0 } }
        ClientError { Unreachable { address source }, Status { code body }, Answer { path source }, Name { 0 }, Tls { 0 },
            Lookup { 0 1 }, Build { 0 }, Token, NoMachineToken { 0 } }
        KeyChange { Begin, Install, Use, Remove };
    fleet:
        Stream { Stdout, Stderr };
    fleet::doctor:
        Level { Warning, Error };
    fleet::doctor::acl_policy:
        Problem { OldMembers { 0 }, WeakMembers { 0 }, ServersDisagree { policy servers } };
    fleet::doctor::address:
        Advertise { Fixed { 0 }, Source { 0 } };
    fleet::doctor::certificates:
        Role { Server, Spare, Client };
    fleet::doctor::cluster:
        AgentUnavailable { Silent { 0 }, Refused { 0 }, Isolated { 0 } }
        Disagreement { NoLeader, Voter { address name }, RunningVoter { name }, Clusters { 0 }, OtherCluster { 0 }, Disk { 0
            }, NoReport { 0 }, Hidden, Open { 0 }, WaitsForAcls, CutOff { 0 }, FewServers { machines voters }, Reboot { 0 },
            Acls { 0 }, StuckLearner { 0 } }
        Untold { Silent { 0 }, Refused { 0 }, Isolated { 0 } };
    fleet::doctor::coverage:
        Reason { NotApplicable, Token, Tls, Root, Container, AgentDown, NoLeader, MemberDown, DockerDown, EtcdDown, Timeout,
            MissingTool, OldRelease, Unreachable, Unsupported, Failure };
    fleet::doctor::docker:
        Engine { Answers { version api }, Stopped, Denied, Silent { 0 } };
    fleet::doctor::environment:
        Supervisor { Systemd, Container, Other };
    fleet::doctor::identity:
        File { Missing, Unreadable { 0 }, Text { 0 } };
    fleet::doctor::resolver:
        Answer { Found, Unknown, Failed { 0 }, Silent { 0 } };
    fleet::doctor::token_source:
        Source { File { 0 }, Credential { copy original }, Value { secret file } };
    fleet::doctor::tokens:
        Origin { Anonymous, Machine, Operator { 0 } }
        Problem { Unusable { 0 }, Exposed { 0 }, Outdated, Deleted, Lacks { 0 }, Refused { 0 }, Expires { 0 } };
    fleet::model::departure:
        Departure { AtOnce, Replaced { is_only }, Harmful { servers left } };
    fleet::model::formation:
        Refusal { FewMachines { machines servers }, Same { 0 1 }, Alike { one other what how }, Namesake { name hostname
            address }, Address { 0 }, Foreign { 0 }, Clusters { one first other second how }, Data { name cluster },
            Strangers { name others }, Settled { name flag has asked how } }
        Role { Server, Client };
    fleet::model::known_hosts:
        Verdict { Known, Unknown, Changed { 0 }, Revoked { 0 } };
    fleet::model::machines:
        MachinesError { Machine { 0 }, Metadata { 0 }, Word { 0 }, Line { line error }, Twice { 0 }, Nobody, Many { 0 } };
    fleet::model::requirements:
        RequirementsError { Together { 0 1 }, Unresolvable { 0 1 }, Metadata { 0 } };
    fleet::model::route:
        AgentSocket { Usual, Absent, Path { 0 } }
        HostKeys { Known, AcceptNew, Unchecked }
        Via { Direct, Jumps { 0 }, Command { 0 } };
    fleet::model::securing:
        Goal { On { 0 }, Audit, Off }
        Refusal { OldAgents { 0 }, OldUnits { 0 }, TemplateUser { 0 }, NoLeader { 0 }, Clusters { 0 1 }, Same { 0 1 },
            Unlisted { 0 }, Failed { 0 }, FailedSecure { 0 }, Conflict { name setting }, Settings { name reason }, AlreadyOn
            }
        Step { GiveKey { from to }, RequireKey, StartTokensUnit { 0 }, SetMode { 0 }, AwaitTokens, ShowAudit, ClearAudit,
            Observe { 0 }, Persist { secure machines }, Restart { 0 }, Verify };
    fleet::model::settings:
        Refusal { NoAgent, OwnFiles { 0 }, Strange { 0 }, Damaged { 0 }, Unused, Port { 0 }, Containers, Secure { 0 } };
    fleet::model::survey:
        Desired { Inactive, Loaded, Launched };
    fleet::units:
        Step { Submit { text }, Start { text no_block }, Stop { no_block }, Restart { no_block }, Destroy };
    fleet::up:
        Units { All { units settings key }, Lacking { 0 } };
    host::handler:
        Line { Shell { shell script }, Program { 0 } };
    host::log:
        Verbosity { Error, Warn, Info, Debug, Trace };
    host::net:
        Datagrams { Host { socket is_v6 }, Simulated { 0 } }
        Listener { Host { 0 }, Simulated { 0 } }
        Network { Host, Simulated { 0 } }
        ReadHalf { Host { 0 }, Encrypted { 0 }, Simulated { 0 } }
        Stream { Host { 0 }, Encrypted { 0 }, Simulated { 0 } }
        WriteHalf { Host { 0 }, Encrypted { 0 }, Simulated { 0 } };
    host::tls:
        Trust { Machine, Authorities { 0 }, AnyNameOf { 0 }, Anybody, Nobody };
    host::versioned:
        VersionedError { Newer { found known }, Damaged { 0 } };
    migrate::model:
        Kind { Policy, Role, AuthMethod, BindingRule, Token, Query, ConfigEntry, Node, Service, Kv }
        Side { Consul, New };
    registrator:
        CommandError { Refused { 0 }, Failed { 0 } }
        Deregister { Always, OnSuccess }
        RegistryUri { Consul { 0 }, ConsulTls { 0 }, ConsulKv { 0 1 }, Etcd { 0 1 } }
        RegistryUriError { NoScheme { 0 }, Unrecognised { 0 }, NotBuilt { 0 }, Path { 0 }, NoPrefix { 0 }, NoDomain };
    render:
        Preview { Text, Difference }
        Source { File { 0 }, Text { 0 } };
    resolved:
        Lookup { Found, Unknown, Failed { 0 }, Silent { 0 } }
        Restart { Never, WhenIdle, Always };
    tasks:
        StopRequest { Interrupt, Terminate };
}
