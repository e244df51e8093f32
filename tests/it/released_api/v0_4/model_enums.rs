//! The exhaustive enums that release 0.4 exports in `corediscover::model`. Do not add variants or fields to this list.

released_enums! {
    model::acl:
        Access { Deny, Read, List, Write }
        DefaultPolicy { Allow, Deny }
        DownPolicy { ExtendCache, Allow, Deny }
        Kind { Acl, Agent, Event, Key, Keyring, Mesh, Node, Operator, Peering, Query, Service, Session }
        Level { Off, Allow, Deny }
        MachineToken { Root, Registrator, Proxy, Template, Reboot }
        Resource { Acl, Agent { 0 }, Event { 0 }, Key { 0 }, KeyPrefix { 0 }, Keyring, Mesh, Node { 0 }, Operator, Peering,
            Query { 0 }, Service { 0 }, Session { 0 } }
        SecurityMode { Off, Audit, On };
    model::acl::explain:
        Precedence { ExactName, LongerPrefix, Denial, HigherAccess, Duplicate, ProtectedKeys, OwnKind }
        SourceKind { Policy, ServiceIdentity, NodeIdentity, TemplatedPolicy, SecurityMode };
    model::acl::login:
        KeySource { Static { 0 }, Jwks { url ca }, Discovery { issuer ca } }
        LoginError { NoMethod { 0 }, Denied { 0 }, NoKeys, Busy };
    model::address:
        AddressSource { Private, Public, Auto, Interface { 0 }, Template { 0 } }
        AddressSourceError { Unknown { 0 }, Interface { 0 }, ControlCharacter, Template { 0 } }
        Objection { NoAddress, Wildcard, Loopback, LinkLocal, Multicast, Reserved, Containers { 0 }, Down { 0 }, Elsewhere }
        Verdict { Chosen, PassedOver, Refused { 0 } };
    model::address::template:
        TemplateError { TooLong { 0 }, Syntax { 0 }, Unknown { 0 }, Argument { function reason }, NoText, NoDefaultRoute,
            Offset { offset count } };
    model::address::variables:
        Kind { Private, Public };
    model::api:
        ApiError { Decode { 0 }, Invalid { 0 }, InvalidCheck { 0 }, ForeignCheck { check node }, Server { 0 } }
        DecodeError { Eof, UnexpectedEof, Syntax { 0 }, UnknownField { 0 }, FieldType { found field wanted }, ValueType {
            found wanted }, Duration { 0 }, NoUnit { field number } };
    model::api::acl:
        DecidedBy { Rule, DefaultPolicy, Unknown };
    model::api::config_entry:
        ConfigEntryError { Decode { 0 }, Invalid { 0 } };
    model::api::filter:
        FilterError { Selector { 0 }, Operator { operator selector }, Value { value selector parser }, Syntax { position
            offset expected }, Regex { 0 }, Limit { 0 } }
        LimitError { Bytes, Comparisons, Regexes, Depth, Regex { 0 }, Steps }
        Shape { Text, Number, Boolean, Texts, TextMap, TextsMap, Fields { 0 }, FieldsMap { 0 }, FieldsList { 0 } };
    model::api::session:
        SessionError { Decode { 0 }, Refused { 0 } };
    model::api::txn:
        TxnBodyError { Decode { 0 }, TooMany { 0 } };
    model::architecture:
        Architecture { X86_64, Aarch64 }
        NotAProgram { Empty, OtherFormat { 0 }, UnknownFormat, Truncated, OtherLayout { 0 }, OtherMachine { 0 } };
    model::catalog:
        Awaited { Key { 0 }, KeyPrefix { 0 }, Table { 0 } }
        Condition { None, ModifyIndex { 0 }, Acquire { 0 }, Release { 0 } }
        Departure { Dead, Leaving, Ordered }
        Depth { Full, Discovery }
        Extent { ReadableNodes, AllNodes }
        Holder { EveryAgent, Servers }
        KvQuery { Get { key }, List { prefix }, Keys { prefix separator } }
        KvRead { Get { 0 }, GetOrEmpty { 0 }, GetTree { 0 }, CheckIndex { 0 1 }, CheckSession { 0 1 }, CheckNotExists { 0 }
            }
        KvRows { Entries { 0 }, Keys { 0 } }
        Purpose { Grow, Replace { id node why } }
        Reply { Done, Bool { 0 }, Txn { 0 }, Acl { 0 } }
        RowVerb { Get, Set, Cas { 0 }, Delete, DeleteCas { 0 } }
        Selection { Nothing, Nodes, Services, Checks, FailingChecks, Discovery, Node { 0 }, NodeWithChecks { 0 }, Service {
            0 }, Table { 0 } }
        ServersCommand { Born { servers }, Want { servers }, Nominate { node incarnation purpose }, Settle { serial retire
            outcome }, Retire { id }, Configure { autopilot if_index } }
        Settlement { Fulfilled { at }, Withdrawn { why } }
        SnapshotError { Unreadable { 0 }, TooNew { found }, Encode { 0 } }
        Status { Passing, Warning, Critical }
        TxnOp { Invalid { 0 }, KvRead { 0 }, KvWrite { 0 }, KvDelete { 0 }, Node { 0 1 }, Service { 0 1 2 }, Check { 0 1 },
            SessionDelete { 0 } }
        TxnRow { Kv { 0 }, Node { 0 }, Service { 0 }, Check { 0 } };
    model::catalog::tables::acl:
        AclAuthMethodCommand { Set { 0 }, Delete { name }, CreateRule { 0 }, UpdateRule { 0 }, DeleteRule { id }, Login {
            token revision } }
        AclError { PolicyNameTaken { 0 }, NoPolicy { 0 }, BuiltinRules { 0 }, BuiltinPolicy { 0 }, RoleNameTaken { 0 },
            NoRole { 0 }, NoLink { kind by value }, AccessorTaken, SecretTaken, Reserved, NoToken { 0 }, NotFound,
            SecretChanged, LocalChanged { 0 }, ExpirationChanged { 0 }, AnonymousToken, BootstrapOver { 0 }, NoAuthMethod {
            0 }, NoBindingRule { 0 }, AuthMethodChanged { 0 }, LoginCloned, LoginOutdated }
        AclMachineCommand { Enroll { 0 }, Remove { node_ids } }
        AclPolicyCommand { Builtin { 0 }, Create { 0 }, Update { 0 }, Delete { id } }
        AclQuery { Tokens { now }, Token { accessor_id now }, TokenWithSecret { secret now }, Policies, Policy { id },
            PolicyNamed { name }, Roles, Role { id }, RoleNamed { name }, AuthMethods, AuthMethod { name }, BindingRules {
            method }, BindingRule { id } }
        AclRoleCommand { Create { 0 }, Update { 0 }, Delete { id } }
        AclRow { Token { 0 }, Policy { 0 }, Role { 0 }, AuthMethod { 0 }, BindingRule { 0 } }
        AclTokenCommand { Bootstrap { token reset }, Configured { token manages }, Create { 0 }, Update { 0 }, Clone { of
            token }, Delete { accessor_id }, RemoveExpired { now } }
        ReplicationCommand { SetToken { 0 }, Copy { remove write index if_index } }
        RowId { Token { 0 }, Role { 0 }, Policy { 0 } }
        SecurityCommand { Raise { 0 }, Lower { 0 } };
    model::catalog::tables::cluster_ca:
        Subject { Agent { 0 }, Service { 0 } };
    model::catalog::tables::config_entries:
        ConfigEntryCommand { Set { kind name content if_index }, Delete { kind name if_index } };
    model::catalog::tables::coordinates::vivaldi:
        Unusable { Coordinate, RoundTrip { 0 } };
    model::catalog::tables::datacenters:
        DatacentersCommand { SetMode { from to }, SetPrimary { 0 }, SetServer { 0 1 }, Learn { 0 }, Forget { datacenter node
            } }
        Mode { Closed, Listening, Enabled, Disabled };
    model::catalog::tables::prepared_queries:
        LimitError { Definition, Name, List { 0 }, Regexp { 0 }, Queries, Regexps }
        PreparedQueryCommand { Create { 0 }, Update { 0 }, Delete { id } }
        PreparedQueryError { NameTaken { 0 }, NameIsId { 0 }, TemplateTaken, UnknownSession { 0 }, Unknown { 0 } }
        TemplateError { AskedById, Kind { 0 }, Regexp { 0 }, Format { text field error }, Evaluation { text field reason },
            TooLong, NameTooLong };
    model::catalog::tables::reboot_lock:
        RebootLockCommand { Take { grant seen }, Free { id } };
    model::catalog::tables::sessions:
        Behavior { Release, Delete }
        SessionCommand { Create { 0 }, Destroy { id }, Count { timekeeper }, TimeOver { timekeeper sessions delays } };
    model::cluster_key:
        WrongKey { NotBase64 { 0 }, Length };
    model::configuration::json:
        JsonError { Syntax { 0 }, Quote { line quote }, Deep { 0 }, Part { line message }, Repeated { line key first } }
        Repeated { Refused, Merged };
    model::configuration::table:
        Row { Key { 0 1 }, Group, Unknown };
    model::dns:
        Outside { Nothing, Question, Name { 0 } }
        Rcode { NoError, FormErr, ServFail, NxDomain, NotImp, Refused }
        RecordData { A { 0 }, Aaaa { 0 }, Srv { priority weight port target }, Cname { 0 }, Txt { 0 }, Ns { 0 }, Soa { 0 },
            Ptr { 0 } }
        RecursorQuery { Nothing, Question, Name { 0 } }
        Target { Apex, Service { name tag }, Connect { 0 }, Node { 0 }, Query { 0 }, Address { 0 }, Reverse { 0 }, Between,
            Nothing, Outside }
        Transport { Udp, Tcp };
    model::duration:
        DurationError { Invalid { 0 }, MissingUnit { 0 }, UnknownUnit { unit text } };
    model::election:
        Action { PutClaim { details replaces }, CreateCertificate { 0 }, SwapCertificate { revision certificate }, Persist {
            0 }, BecomeIncarnation { 0 }, StartAgent { 0 }, OfferKeys { 0 }, StopAgentAndArchive { cluster_id }, Probe { 0
            }, Wait { 0 }, Settled, Refuse { 0 } }
        BirthReply { Accepted { cluster_id born }, Refused { cluster_id refused_through because }, NotMe }
        BirthRequest { Accept { certificate proposer to }, Settle { certificate to }, Withdraw { certificate to }, Proclaim
            { certificate to } }
        Event { Started, StoreChanged { 0 }, StoreLost { reason }, ClaimWritten { won }, CertificateWritten { won },
            LeaseLost, Agent { formed leader }, Succeeded { cluster_id predecessors }, Keys { 0 }, AgentStopped, Probed {
            cluster }, Timer }
        Refusal { ClonedMachineId { machine_id name other_boot own_boot } }
        Role { Server { initial }, Client }
        Waiting { Store { reason }, OtherClaim { machine_id other }, Stranger { machine_id }, Machines { have expect },
            Probe { peers }, Restore { member }, Birth { certificate alive }, Stuck { certificate missing }, Conflict { own
            stored formed } };
    model::election::certificate:
        Impossible { TooFewClaims { have expect }, NotInitial, Formed, MayCommit { bound members }, TooManyEpochs }
        TransitionError { TooFewClaims { have expect }, NotInitial, Formed, MayCommit { bound members }, TooManyEpochs };
    model::election::gossip_birth:
        GossipAction { Persist { 0 }, Reply { number reply }, Send { to request }, Born { 0 }, Join { 0 }, Wait { 0 } }
        GossipEvent { Started, Looked, Seen { 0 }, Request { number request }, Reply { from reply }, Formed { 0 }, Timer };
    model::election::record:
        RecordedRole { Server, Client };
    model::explain:
        Kind { Everything, Service, Node, Query, Container, Address, Zone, Nothing }
        State { Fine, Doubtful, Missing }
        Step { Container, Registration, Check, Catalog, Replica, Dns };
    model::federation:
        Refusal { SameName { 0 }, NameTaken { name holder }, TooMany { 0 }, TooLarge { 0 } };
    model::health:
        CheckKind { Ttl { ttl }, Http { url method header body disable_redirects tls_skip_verify tls_server_name }, Tcp {
            address tls }, Udp { address }, Grpc { target tls }, H2Ping { address tls }, Script { args }, Docker { container
            args }, Alias { node service }, OsService { name } }
        Failure { Refused, TimedOut, NoSuchHost, MissingPort, Other { 0 } };
    model::history:
        Subject { Node, Instance, Check, Server };
    model::host_facts:
        Protocol { Tcp, Udp }
        Purpose { Runs, Unit, State, Secret };
    model::import::agent_files:
        StoredCheck { Registered { 0 }, Maintenance { service_id reason } };
    model::key_ring:
        PlainText { Refused, Ending, Allowed }
        RingError { NotInstalled, Primary, Full };
    model::limits:
        LimitError { Request { what found limit fix }, Response { largest } };
    model::membership:
        Change { Joined, Updated, Leaving, Left, Failed, Suspected, Cleared, Reaped }
        Event { Member { change member }, JoinEnded { request result }, LeaveEnded, Refused { name address refusal },
            RoundTrip { 0 }, User { 0 }, Ring { 0 }, NewerDatagrams { from count } }
        Input { Tick, Datagram { from bytes }, StreamRequest { stream bytes }, StreamConnected { exchange }, StreamReply {
            exchange bytes }, StreamFailed { exchange failure }, Join { request to }, Leave, ForceLeave { name prune },
            SetTags { 0 }, SetNote { 0 }, Fire { 0 }, SetSecrets { 0 } }
        JoinFailure { Stream { 0 }, NoAgent { 0 }, Leaving, OtherCluster { 0 }, KeyNeeded, NoKey }
        MemberStatus { None, Alive, Leaving, Left, Failed }
        Opened { Plain, Sealed { 0 1 }, Locked }
        Output { Datagram { to bytes }, Exchange { exchange to bytes timeout }, Reply { stream bytes }, Event { 0 } }
        Refusal { NameTaken { 0 }, OwnName, Full, Address, OtherCluster, NoKey }
        StreamFailure { Refused, Unreachable, NoReply };
    model::names:
        NameError { MachineId { 0 }, Datacenter { 0 }, ClusterId { 0 } };
    model::protection:
        DefectKind { Missing, Unreadable, Exposed, Untrusted, NotForServers, NotForClients, Unusable }
        Service { Gossip, Rpc, Http, Https, Dns, Wan };
    model::provision:
        SpecError { Servers { 0 }, Url { 0 }, Endpoint { 0 }, EndpointPort { 0 1 }, Tls { 0 }, MachineFile { 0 },
            EndpointCount { 0 }, DiscoveryWithEndpoints, Peer { 0 }, PeerCount { 0 }, JoinWithEtcd, FewPeers { peers servers
            }, UserWithoutEtcd, FleetWithoutEtcd, FleetWithOpenEtcd, KeyNotServed, NeedsImage, ProxyInContainer,
            SchedulerInContainer, SchedulerSigners, HoldsBinary { 0 }, IgnitionVersion { 0 }, ButaneVariant { 0 },
            SysextHost { 0 }, Machines { 0 1 }, FewMachines { machines servers }, BoxName { 0 }, Binary { 0 }, Architecture
            { 0 }, ArchitectureWithoutUrl, SeveralBinaries, ArchitectureTwice { 0 }, SameDigest, Digest, Path { 0 },
            TemporaryPath { 0 }, Image { 0 }, Domain { 0 }, Datacenter { 0 }, NodeSource { 0 }, Systemd { 0 }, System { 0 },
            NotExecutable { 0 }, DnsPort, WanPeer { 0 }, WanPeerCount { 0 } };
    model::provision::binary:
        Binary { Path { 0 }, Download { url sha512 }, Image { 0 }, PerArchitecture { 0 } };
    model::provision::butane:
        Variant { Flatcar1_0, Flatcar1_1, Fcos1_5 };
    model::provision::docker_run:
        DockerRunError { AmbiguousColons { 0 }, Address { 0 }, NoAddress, AfterBracket { 0 }, Expect { 0 }, Word { argument
            reason } }
        Host { V6 { 0 }, Plain { 0 } };
    model::provision::endpoint:
        TlsError { Mixed, NoAuthority, AuthorityWithoutTls, IdentityWithoutTls, HalfAnIdentity };
    model::provision::etcd:
        Etcd { Local { discovery }, Given { endpoints tls }, Absent { join } };
    model::provision::format:
        Format { CloudConfig, CloudInit, Ignition, Butane, Units, Compose, Sysext, Vagrant };
    model::provision::ignition:
        Version { V3_3, V3_4 };
    model::provision::lint:
        Language { CloudConfig, CloudInit, Ignition, Butane, Unit, DropIn, Script, Compose, SpecFile }
        Rule { LineTooLong, CommentInContinuation, OptionBeforeSection, NotAnOption, FleetKey, FleetCombination,
            FleetInstall, UnitName, NotInstallable, TemporaryScript, DockerOnTcp, Sleep, CleanupMustNotFail,
            AddressUnchecked, DownloadTimeout, DnsOnlyUdp, PortClash, Header, Ambiguous, Unquoted, FlowList, Tab, NotYaml,
            DuplicateKey, BracedVariable, AdjacentVariables, VariableRunsOn, ForeignVariable, UnknownKey, WrongType,
            InvalidValue, Deprecated, DiscoveryUrl, Encoding, Misplaced, EtcHosts, FilePath, SecondDocument, LineEnds,
            OldSyntax, DecimalMode, Version, Unverified, Twice, NotLookedAt }
        Severity { Error, Warning, Info };
    model::provision::shell:
        WordError { EndsInLineBreak, Nul };
    model::provision::spec:
        NodeSource { Hostname, MachineId };
    model::provision::system:
        System { Flatcar, FedoraCoreos };
    model::provision::units:
        Manager { Systemd, Fleet };
    model::proxy:
        Command { Serve { backend slot address }, Rest { backend slot }, Weigh { backend slot weight }, Lead { url backend
            }, Turn { url backend }, Forget { url } }
        Kind { Http { strip }, Tcp { 0 } }
        Wire { Plain, Http2, Tls, ProxyHeader };
    model::reboot:
        Denial { Held { 0 }, Servers { node left needed }, Service { service left needed }, NoNumber { service text },
            NotBack { service healthy before } };
    model::regexp:
        LimitError { Bytes, Groups, Folds, Size, Compiled { 0 } };
    model::registration:
        Command { Register { 0 }, Deregister { id container }, UpdateCheck { id status output }, RemoveCheck { id }, Pause {
            id why }, Resume { id } }
        Drain { Deregister, Maintenance }
        Hidden { Paused, Stopping }
        NetworkMode { Bridge, Host, None, Container { 0 }, Named { 0 } }
        Protocol { Tcp, Udp, Sctp }
        Remark { NoPorts, NotPublished { 0 }, Asked { 0 }, NotNamed, NoName { 0 }, Unreachable { port address },
            NoOwnAddress { 0 }, SameId { port id }, Ttl { port value }, Setting { key value expected }, Meta { key reason },
            Stopping { 0 }, NotIgnored { 0 }, CheckKey { key mistake }, DotSegment { port key value }, Confined { port
            violation } }
        State { Running, Paused, Stopping, Exited { 0 }, Away };
    model::registration::check_keys:
        Mistake { Misspelt { 0 }, Unknown, OtherPort { 0 }, NoCheck };
    model::registration::checks:
        CheckStatus { Passing, Critical };
    model::registration::facts:
        HealthStatus { Starting, Healthy, Unhealthy };
    model::registration::unit:
        LineError { NoService { 0 }, SamePort { 0 } };
    model::remote_exec:
        Answer { Acknowledged, Output, Ended };
    model::resolved:
        Mode { Delegate, Link, DropIn, Plain }
        ModeError { Version { mode version }, Port { version port }, NoStub { 0 } };
    model::resolved::bridge:
        BridgeError { Unspecified { 0 }, Loopback { 0 }, Multicast { 0 }, Outside { address interface }, Public { 0 } };
    model::resolved::docker:
        DaemonFileError { Json { 0 }, NotAnObject, NotAList };
    model::resolved::firewall:
        Firewall { Ufw, Nft { chains iptables }, Iptables };
    model::scheduler:
        ScheduleCommand { Change { 0 }, Attend { node report }, Report { node report }, Leave { node }, Decide { 0 } };
    model::scheduler::change:
        ChangeError { NoUnit { 0 }, NoMachine { 0 }, Changed { 0 } };
    model::scheduler::liveness:
        Probe { AgentAlive, PortClosed, Nothing };
    model::scheduler::messages:
        Health { Pending, Ready, Failed, Refused };
    model::scheduler::rows:
        Drain { Off, Move, Force }
        Phase { Inactive, Loaded, Launched }
        Presence { Online, ExecutorStopped, AgentStopped, Rebooting, Unreachable, Dead }
        Role { Current, Outgoing, Released };
    model::scheduler::signer:
        SignerError { Private, Unsupported, Damaged, RsaSize, Several };
    model::snapshot_file:
        SnapshotFileError { Compression { 0 }, Archive { 0 }, TooLarge { name size limit }, TooNew { 0 }, Foreign };
    model::sync:
        Blocked { Incoming, Outgoing, Both }
        Scope { All, Only { services checks } };
    model::sync::servers:
        Action { Change { 0 }, Write { 0 }, RaiseProtocol { 0 } }
        MembershipStatus { Configured, Expected, Retired, Unknown }
        Mode { Auto, Propose, Off }
        ServerChange { AddLearner { 0 }, Promote { 0 }, Replace { old new }, Remove { 0 }, Update { 0 }, HandOver, Finish }
        Standing { Configured, Expected, Retired, Unknown };
    model::template:
        AnswerError { Status { status body }, Json { 0 } }
        Language { Go, Tera }
        Operation { Read, Write, List, Issue { destination } }
        Phase { Parse, Execute }
        Question { AgentName, Datacenters, Reachable { datacenter }, Nodes { scope near }, Node { name scope }, Services {
            scope }, Service { name scope near connect }, Key { path scope }, Keys { prefix scope }, Partitions,
            ExportedServices { partition }, ImportedServices { partition }, Peerings { partition }, CaRoots, CaLeaf {
            service }, Vault { 0 }, File { path sandbox } };
    model::unit_file:
        Remark { Long { bytes }, CommentInContinuation, Header { rest }, NotAnOption { text in_section after_backslash },
            BeforeSection { key } };
    model::watch:
        AnswerError { Status { 0 1 }, NoIndex, Json { 0 } }
        WatchError { NoType, Type { 0 }, Missing { 0 }, ServiceAndState, Surplus { 0 } };
}
