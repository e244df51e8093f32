//! The public Rust paths that were offered before the features became crates. This file only has to compile: if an item
//! moves, re-export it at its old path.

/// Imports the listed items of each module of `corediscover`.
macro_rules! exist {
    ($($($module:ident)::+ : $($item:ident)+;)+) => {
        $(const _: () = {
            #[allow(unused_imports, reason = "an import fails if its path is gone")]
            use corediscover::$($module)::+::{$($item),+};
        };)+
    };
}

const _: fn() -> std::process::ExitCode = corediscover::main;

exist! {
    agent: Agent AgentState Birth GOSSIP_BIRTH_FILE GOSSIP_BIRTH_FORMAT KEY_RING_FILE KEY_RING_FORMAT NextKey PEERS_FILE
        PEERS_FORMAT probe reset_data was_server;
    agent::acl: Acl Caller Denied DnsSight PolicyFile Seen Setup TokenKind begun;
    agent::checks: AgentTls Connectors start;
    agent::config: Acl AclFragment AutopilotFragment CheckPolicy CheckTls Definition Dialect DnsTtl Encrypt EncryptFragment
        Fragment GivenKey HttpAddress HttpFragment HttpRules KEYS LogFragment PROTECTION_FILE Ports PostSettings RpcTls Settings
        Soa Source Support TelemetryFragment Tls TlsFragment WatchDefinition WatchHandler parse_file read_paths remember_acls
        remember_protection;
    agent::consensus: FOLDER Leader LogEnd LogState NEXT_FOLDER NodeId Peer Server Settings owner_of prepare_successor
        prepare_successor_of_replica refuse_copy;
    agent::dns: Bound Counters DnsSettings Strategy bind start;
    agent::handle: AgentHandle Blocking ClusterKeys Consensus ConsensusState ConsensusStatus Freshness History Identity JoinReport
        Keys Leaving Local LocalError MEETS_IN_ETCD Maintenance Members NoLeader NoSuchMember Order OrderError OrderReply Peer
        ProbeBoard ProbeOrder ProbeOrders ProposeError ReadError ReadMode ReloadRequest Replica RoundTrips ServerRead Steward
        Topic UserEvents Watch Which blocking;
    agent::http: Access Address AddressError Inside InsideReply Limits Listeners Permission ResponseHeaders Route Settings
        UiAccess Waits bind routes run start start_with;
    agent::leader: AclDuty MembersReceiver Settings follow_dead_nodes start;
    agent::local: CHECK_UPDATE_INTERVAL ConfiguredCheck LocalState Settings;
    agent::membership: BoundGossip Found Gossip Joining PORT Settings;
    agent::replica: Client Settings;
    agent::rpc: Answer Barrier CONNECT_WAIT Certificates Channel Connection Encryption FRAME_BYTES_MAX HANDSHAKE_WAIT Handler
        Hello Identity Link Listener Method Needed PROTOCOL_VERSION RemoteError Request Router RpcError decode encode server_read;
    agent::rpc::messages: FollowEvent FollowQuestion KvReadAnswer KvReadQuestion OrderAnswer PromiseAnswer PromiseQuestion
        ProposeAnswer ReadIndex ReadIndexAnswer ReadIndexQuestion ServerReadAnswer;
    agent::telemetry: Metrics Settings;
    agent::watches: INDEX_VARIABLE Post input;
    bootstrap: AgentHandle AgentRunner AgentStatus Answered Api CLAIM_TTL Changes ClaimStore Embedded Etcd EtcdV2 EtcdV3 Examined
        NewClaim PlainKeys Settings Tls User ask_each remembered run;
    bootstrap::claims: Changes ClaimStore NewClaim;
    bootstrap::embedded: Clock Embedded EmbeddedStore;
    bootstrap::etcd: Api Etcd Tls;
    bootstrap::etcd_v2: EtcdV2 view_of_answer;
    bootstrap::etcd_v3: EtcdV3;
    bootstrap::examine: Answered Examined ask_each remembered;
    bootstrap::keys: DEFAULT_PREFIX Pair view_of;
    bootstrap::runner: AgentHandle AgentRunner AgentStatus;
    bootstrap::version: Space Version VersionError;
    cli: main;
    client: Address AddressError AgentCheck AgentService Client ClientError HTTP_PORT_DEFAULT KeyChange Member Parts Query
        REQUEST_TIME_MAX Reply escape;
    fleet: Answer Config Connection Keys Lost Machine Settings Stream on_all restore_at_signals;
    fleet::cluster_key: KEY_FILE;
    fleet::units: Step;
    fleet::up: Done JOURNAL_LINES LOOK_INTERVAL Units;
    hint: HINT_PREFIX WithHint advise advise_if_none answer causes fault report split_answer;
    host: end_with_parent name;
    host::accounts: group user;
    host::address: facts refused resolve;
    host::clock: is_container is_synchronised;
    host::data_dir: has_cluster_state refuse_consul_server;
    host::descriptors: raise_limit;
    host::disk: Disk DiskFile Held HostDisk is_full may_fit replace;
    host::docker_bridge: address;
    host::docker_socket: answers_without_tls file has_group may_talk;
    host::files: ADVICE_NEWER MODE_PRIVATE MODE_PUBLIC create_private_folder create_private_folder_on lock read_if_there
        read_if_there_on read_text remove_if_there sync_folder write_atomic write_atomic_on;
    host::guard: run;
    host::handler: GRACE Handler Line Signals failure leave_running output start_unprivileged with_input;
    host::interfaces: addresses default_gateway network not_bound;
    host::log: Facility FileSettings Level Monitor Outputs Verbosity follow start;
    host::machine_id: MACHINE_ID_FILE boot_id read;
    host::modes: Modes;
    host::net: BINDING_BYTES Datagrams Encrypted Listener Network ReadHalf Stream WriteHalf;
    host::new_key: new_key;
    host::own_user: become_it;
    host::pid_file: PidFile;
    host::platform: HostPlatform Platform;
    host::process: Memory memory open_files processor_time;
    host::program: own_path run within;
    host::runtime: build compute compute_each_poll spawn_blocking;
    host::site: Site;
    host::sockets: command_lines listeners own_unit runs;
    host::timers: begin end_about next_tick since_tick ticks;
    host::tls: Authorities Authority HANDSHAKE_RECORD Identity Issued Requirements Served Trust Wanted cipher_suite client
        connecting is_about_certificates is_about_plain_answer is_cause listening new_authority server;
    host::unit_files: FLEET_FOLDER FOLDERS UnitFile all find services_with systemd_runs;
    host::unix_socket: Rights;
    host::versioned: Format Migration VersionedError;
    model::acl: ANONYMOUS Access Announcement DefaultPolicy DownPolicy Enforcement Identity Kind Level Permissions Resource Rules
        Secret SecretHash Settings TAG_ACL_POLICY Tokens WhoIs;
    model::acl::rules: RulesError parse translate;
    model::acl::templates: NODE SERVICE TEMPLATES Template;
    model::address: AddressSource AddressSourceError Choice Considered Facts Flags InterfaceAddress Objection Refusal Verdict
        choose choose_default choose_public_v6 interface_name is_container_interface objection;
    model::address::networks: Network NetworkError is_forwarded is_link_local is_of_rfc is_private known_rfcs;
    model::address::template: TEMPLATE_BYTES_MAX Template TemplateError expand parse;
    model::address::variables: FILE_BYTES_MAX Kind Variable meaning parse;
    model::api: ApiError DecodeError decode_check decode_service;
    model::api::acl: AnswerRow GivenToken PolicyRow PolicyStub Question ReplicationRow RoleRow TemplateRow TokenRow
        bootstrap_secret changed_token check_id check_policy check_role decode_policy decode_questions decode_role decode_token
        new_token preview template_variable;
    model::api::agent: Myself aggregated_status check check_of_health decode_check_update member myself service;
    model::api::catalog: Addressed decode_deregister decode_register node node_service node_with_service_list node_with_services
        service_names service_node;
    model::api::check_definition: CHECK decode_check;
    model::api::config_entry: ConfigEntryError NewConfigEntry check_kind config_entry decode_config_entry;
    model::api::fields: DecodeError Fields Table;
    model::api::filter: CHECK Filter FilterError HEALTH LimitError MEMBER NODE SERVICE SERVICE_NODE Shape Work;
    model::api::go: bytes compact indent indent_within;
    model::api::health: check service_row;
    model::api::json: base64 boolean field list number number_field object raw text text_map text_map_or_null texts value;
    model::api::kv: entry rows;
    model::api::mesh: LOCALITY PROXY UPSTREAM asks_for_mesh;
    model::api::prepared_query: decode validate;
    model::api::service_definition: ADDRESS SERVICE WEIGHTS decode_service validate_meta validate_meta_filter;
    model::api::session: SessionError SessionRow decode_session;
    model::api::summary: ServiceSummary;
    model::api::syntax: parse_first parse_whole;
    model::api::txn: OPERATIONS_MAX ReadFields Transaction TxnBodyError answer decode_txn;
    model::catalog: Applied Autopilot Awaited CONSUL_SERVICE Catalog CatalogError Changes Check CheckRows Command Condition
        Departure Depth Deregistration Extent Holder Indexed Instance Key KvAnswer KvDelete KvEntry KvQuery KvRead KvRows KvWrite
        Listed Mesh Node NodeRegistration NodeRow Nomination Outcome Purpose Registration Reply RowVerb SERF_HEALTH ServerAnswer
        ServerQuery ServerRows ServerTable ServersCommand Service ServiceAddress ServiceRow Settlement SharedTags SnapshotError
        Status Swap TXN_RESULT_BYTES_MAX Table TableCommand TableIndexes TableName TxnAnswer TxnError TxnOp TxnRow Visible Weights
        key_of;
    model::catalog::tables: Applied Holder Indexed Listed Table;
    model::catalog::tables::acl: AclEnforcement AclError AclPolicies AclPolicyCommand AclQuery AclRoleCommand AclRoles AclRow
        AclTokenCommand AclTokens GLOBAL_MANAGEMENT GLOBAL_READ_ONLY Grants Link NodeIdentity Policy Role ServiceIdentity
        TemplatedPolicy Token builtin;
    model::catalog::tables::config_entries: ConfigEntries ConfigEntry ConfigEntryCommand needed_to_read needed_to_write;
    model::catalog::tables::coordinates: CoordinateUpdate Coordinates;
    model::catalog::tables::coordinates::vivaldi: Coordinate DIMENSIONS Estimator Unusable;
    model::catalog::tables::prepared_queries: DnsOptions Failover FailoverTarget HIDDEN LimitError NAME_PREFIX_MATCH NEAR_AGENT
        NEAR_CLIENT PreparedQueries PreparedQuery PreparedQueryCommand PreparedQueryError ServiceQuery Source SyntaxError Template
        TemplateError check;
    model::catalog::tables::reboot_lock: Grant RebootLock RebootLockCommand;
    model::catalog::tables::restoring: RestorePart Restoring;
    model::catalog::tables::sessions: Behavior LockDelay Session SessionCommand Sessions session_id;
    model::cluster_key: ClusterKey KEY_ID_BYTES KeyId NoKeyId PROOF_BYTES WrongKey;
    model::configuration::item: Converted Item;
    model::configuration::json: JsonError Repeated parse;
    model::configuration::table: Keys Row Support find;
    model::count: counted roughly;
    model::dns: Answer Name NameError Network Outside Policy Queries Question Rcode Record RecordData RecordType Soa SoaPolicy
        Target Transport View Zones answer bytes_max depends_on_client fit is_healthy;
    model::dns::wire: Edns HEADER_BYTES Head MESSAGE_BYTES_MAX Query encode encode_query parse_query question_end;
    model::doctor: Check Finding Level Report;
    model::doctor::acl_policy: CLUSTER_ACL_POLICY Member OLD_SERVERS_HAVE_TOKENS Problem problems;
    model::doctor::address: Advertise Facts NAME judge;
    model::doctor::clock: Facts NAME Other judge;
    model::doctor::cluster: Disagreement Facts IGNORED_PROTECTION NAME Peer Told Untold WAITS_FOR_ACLS disagreements judge;
    model::doctor::cluster_key: Facts Gossip remarks;
    model::doctor::command_line: Command commands variable words;
    model::doctor::docker: Engine Facts GROUP NAME Socket judge make_group;
    model::doctor::etcd: Endpoint Facts NAME Spaces judge;
    model::doctor::files: Entry NAME Purpose judge;
    model::doctor::gossip_port: CutOff Here others;
    model::doctor::identity: Facts File Member NAME judge;
    model::doctor::keys: Facts NAME judge;
    model::doctor::missing_units: Known;
    model::doctor::open_docker: Asked Facts NAME PORT Setting candidates judge;
    model::doctor::other_cluster: NO_KEY Place advice advice_on_keys key_there moving_command symptom;
    model::doctor::ports: Holder Listener NAME Needed Protocol is_ours judge;
    model::doctor::resolver: Answer Facts Inside NAME judge;
    model::doctor::units: Facts NAME PROPERTIES Unit judge read;
    model::duration: DurationError format parse parse_positive without_unit;
    model::election: Action Birth BirthRecord BirthReply BirthRequest Certificate Claim ClaimDetails ClusterTag Event GossipBirth
        INCARNATION_FILE Incarnation InitialMember LocalState Machine Plan Record Refusal Revision Role SeenServer View Waiting;
    model::election::birth: Action Birth Event Machine Patience Refusal;
    model::election::certificate: Certificate EPOCHS_MAX Impossible InitialMember bind form freeze has_twin reopen replace restore
        succeed;
    model::election::claim: Claim ClaimDetails ClusterTag INCARNATION_FILE Incarnation NotAnIncarnation Revision View;
    model::election::gossip_birth: BirthRecord BirthReply BirthRequest GossipAction GossipBirth GossipEvent SeenServer;
    model::election::record: JOIN_ADDRESSES_MAX LocalState Plan Record RecordedRole Role;
    model::election::waiting: Waiting;
    model::explain: Chain Explanation Facts Kind Link Lookup State Step Suggestion explain;
    model::explain::containers: Machine add;
    model::fleet::certificate: Certificate SUFFIX blob_of;
    model::fleet::departure: Departure Leaving departure order;
    model::fleet::examination: Clock Common has_error text together;
    model::fleet::formation: Asked Expected Facts HEAD NEXT_KEY_FILE Part Plan Refusal Role SCRIPT Seen Settings architecture_of
        flag_in_unit keeps_program outsiders plan smaller_first token_warning;
    model::fleet::key_file: is_encrypted public_half;
    model::fleet::known_hosts: KnownHosts Place Verdict entry_name fingerprint kind_of new_line preferred_algorithms;
    model::fleet::machines: MACHINES_MAX MachinesError Metadata SSH_PORT Target parse_file parse_list parse_metadata
        vagrant_names;
    model::fleet::networks: Networks common;
    model::fleet::offers: Offers nothing_in_common;
    model::fleet::overview: CONTAINERS_SCRIPT Instance Runs;
    model::fleet::patterns: is_listed;
    model::fleet::placement: Host NoPlace objection place;
    model::fleet::purge: snapshot_sources;
    model::fleet::requirements: Requirements RequirementsError glob is_pattern resolve_specifiers template_of words;
    model::fleet::route: AgentSocket Here HostKeys Route RouteError Via;
    model::fleet::schedule: Known Wanted holders homes is_template misfits schedule text_of text_to_read whole_name;
    model::fleet::settings: Refusal SCRIPT State;
    model::fleet::shell: command_line quote;
    model::fleet::ssh_config: Asked Line Options options parse;
    model::fleet::survey: CLOSED Desired LOADED SCRIPT SYSTEM Survey SurveyError TARGET UNITS UnitRecord hash parse;
    model::fleet::tables: MachineRow NoColumn Place UnitFileRow UnitRow View machines place unit_files units;
    model::hcl: HclError insert parse parse_with_lines;
    model::health: ACCEPT CheckDefinition CheckKind Failure MAINTENANCE_KIND NODE_MAINTENANCE OUTPUT_BYTES_MAX ProbeTls
        SERVICE_MAINTENANCE_PREFIX Tail Thresholds Ttl USER_AGENT alias_result cap_head connected dial_failure exit_status
        http_answer http_failure http_status is_maintenance maintenance_check maintenance_id timed_out;
    model::history: Change Subject compare;
    model::key_ring: ClusterKey KEYS_MAX KEY_ID_BYTES KeyId KeyRing NoKeyId NoRingState PROOF_BYTES PlainText RingError RingState
        WrongKey;
    model::limits: CHECKS_MAX LimitError Repeats check_definition check_operation check_registration check_session cost_of
        service_definition;
    model::lines: Lines;
    model::membership: Change Config DATAGRAM_BYTES_MAX Event FRAME_BYTES_MAX Input JoinFailure Locked Member MemberList
        MemberStatus NAME_BYTES_MAX NOTE_BYTES_MAX Note NoteTooLong Opened OtherCluster Output PROTOCOL_VERSION ROLE_SERVER
        Refusal RoundTrip Sealer Secrets StreamFailure Swim TAGS_BYTES_MAX TAG_BOUND TAG_CLUSTER TAG_EPOCH TAG_KEYS TAG_NODE_ID
        TAG_ORIGIN TAG_ROLE TICK TagMap Tags TagsTooLong USER_EVENT_BYTES_MAX UserEvent UserEventId is_refusal open who_answered
        who_are_you;
    model::meta_limits: META_KEY_BYTES_MAX META_PAIRS_MAX META_RESERVED_PREFIX META_VALUE_BYTES_MAX;
    model::names: ClusterId DNS_LABEL_BYTES_MAX Datacenter MachineId NameError hidden_from_dns is_dns_label is_uuid uuid_text;
    model::pace: MEMBERS_WITHOUT_PAUSE pause;
    model::protocol: CURRENT FIRST TAG of_tags;
    model::provision: Spec SpecError;
    model::provision::binary: BINARY_PATH Binary IMAGE_BINARY_PATH LINK_PATH SHA512_DIGITS parse_image;
    model::provision::butane: Variant butane;
    model::provision::cloud_config: cloud_config needs_discovery;
    model::provision::cloud_init: cloud_init;
    model::provision::compose: IMAGE_DEFAULT compose;
    model::provision::diff: unified;
    model::provision::directives: USER_VARIABLE;
    model::provision::docker_run: DockerRun DockerRunError Host IMAGE_DEFAULT NAME_DEFAULT RunSpec parse_expect;
    model::provision::draft: Draft;
    model::provision::endpoint: Endpoint MachineFile Tls TlsError TlsFiles;
    model::provision::etcd: DISCOVERY_PLACEHOLDER ENDPOINTS_MAX ETCD_LOCAL Endpoint Etcd MachineFile PEERS_MAX Peer Tls TlsFiles
        URL_BYTES_MAX Url;
    model::provision::explain: explain;
    model::provision::format: Format OutputFile;
    model::provision::ignition: Version ignition;
    model::provision::in_force: DROP_IN FILE InForce NEW_FILE READERS VARIABLE drop_in only_at_setup;
    model::provision::lint: Finding LINE_BYTES_LIMIT Language Rule Severity Source UnitOption butane cloud_config cloud_init
        ignition lint original unit unit_file unit_name_fault unit_options;
    model::provision::proxy: PROXY unit_file;
    model::provision::reboot: REBOOT unit_file;
    model::provision::render: RenderError render;
    model::provision::resolved: containers_unit flags unit;
    model::provision::served: BINARY_PATH DIGEST_PATH Document documents index;
    model::provision::shell: WordError eval_word;
    model::provision::spec: AddressSource DNS_PORT_DEFAULT DOMAIN_BYTES_MAX DnsPort Domain NodeSource SERVERS_DEFAULT Servers Spec
        SpecError;
    model::provision::spec_file: SPEC_FILE_BYTES_MAX SpecFileError print read read_one;
    model::provision::sysext: BINARY_FILE BINARY_PATH Host NAME sysext;
    model::provision::system: System Systemd;
    model::provision::template: FOLDER TEMPLATE unit_file;
    model::provision::units: AGENT ALL CONTAINERS INSTALL INSTALLED Manager Place REGISTRATOR RESOLVED UnitFile has_use
        packaged_unit_files unit_files unit_files_at;
    model::provision::vagrant: BoxName MACHINES_MAX Machines OwnBox vagrant vagrant_with;
    model::proxy: COMMANDS_MAX Change Command Group Groups Instance InstanceId Kind LIMIT_KEYS Limits Listeners Member Process
        Services Settings Site Wanted Wire config groups instances map refusal request;
    model::reboot: Denial MIN_HEALTHY alarm decide is_over;
    model::regexp: Bounded Budget COMPILED_BYTES_MAX LimitError compile;
    model::registration: Binding Command Compat Drain Facts Health Hidden Layout NetworkMode Ownership Port Protocol Reading
        Registered RegisteredCheck RegisteredService Remark Rules Service State Survey Wanted diff read;
    model::registration::address: bare_address is_loopback;
    model::registration::checks: Check CheckStatus Target check_of health_check health_check_id output_of status_of user_check_id;
    model::registration::diff: Command Registered RegisteredCheck RegisteredService diff taken;
    model::registration::drain: Drain Hidden;
    model::registration::facts: Binding Facts Health HealthStatus NetworkMode Port PortError Protocol State short_id;
    model::registration::keys: Layout;
    model::registration::metadata: Metadata is_no misspelt names_a_service;
    model::registration::naming: Compat Reading Rules names read split_tags wanted;
    model::registration::ownership: Ownership parts_of;
    model::registration::remark: Remark;
    model::registration::service: Body META_CONTAINER META_HOSTNAME META_OWNER OWNER_UNKNOWN Service Wanted;
    model::registration::survey: Survey;
    model::registration::unit: LineError OPTION read;
    model::remote_exec: Announcement Answer EVENT Job PREFIX;
    model::reserved: is_built_in_check owner_of_check owners_of_service;
    model::resolved: CONTAINERS CONTAINERS_SINCE DELEGATE DROP_IN KEEP_SERVERS LINK LINK_ADDRESS Mode ModeError PACKAGES
        PORTS_SINCE RESOLVER STANDARD_PORT Target UNMANAGED UNSETTLED container_addresses containers machine_wide unmanaged
        version;
    model::resolved::bridge: BridgeError check highest_hosts;
    model::resolved::docker: BRIDGE_ADDRESS DAEMON_FILE DaemonFileError START_FLAG TOLD UNREAD bridge is_all_ours start_of
        with_server without_server;
    model::resolved::firewall: BRIDGE_PREFIX Chain Firewall LIST_CHAINS;
    model::shuffle: shuffle;
    model::snapshot_file: Meta SnapshotFile SnapshotFileError read write;
    model::sync: BATCH_COMMANDS_MAX Blocked CheckRegistration GOSSIP_PORT_CHECK GossipPort LeaderView NotCounting Owned
        STORAGE_CHECK Scope ServiceRegistration Timekeeper UNHEARD_GRACE agent_node check_row dead_nodes full_sync_interval
        management_token next_expiry overridden_tags plan plan_acl plan_gossip_port plan_members plan_storage;
    model::sync::servers: Action COOL_DOWN ConfiguredServer Health Holdings Mode NotNow Policy Proposal REPLACEMENTS_PER_HOUR_MAX
        ROLE_CLIENT ROLE_SERVER Replacement Report SERVERS_MAX ServerChange ServerMember ServerReport Standing Steward TAG_CLUSTER
        TAG_DATACENTER TAG_EPOCH TAG_EXPECT TAG_NODE_ID TAG_NOMINATION TAG_RAFT_ID TAG_ROLE TAG_RPC_PORT TAG_SPARE View usable;
    model::template: Answer AnswerError Facts FileToWrite Language Options Phase Question Rendered Scope Template TemplateError;
    model::text: NotText decode is_wrong_quote;
    model::url: escape;
    model::version: CONSUL_TEMPLATE_VERSION CONSUL_VERSION REVISION VERSION own_version;
    model::watch: Answer AnswerError Change Follower Parameters Question Watch WatchError;
    provision_server: Bound Program Settings Snapshot bind run;
    proxy: Settings run;
    registrator: CommandError Consul ConsulKeys Deregister DockerEngine Engine EngineVersion Identity KeyRegistry KeyStore Listing
        Registry RegistryUri RegistryUriError SOCKET_DEFAULT Settings Twin a_container bridge_address engine_with_units run survey
        version with_units;
    render: Asking Command Environment FileSettings PATH_PLACE Preview Print Progress Renderer Retry Settings Source
        TemplateSettings Wait;
    resolved: Asked Containers Done Lookup Restart Status Wanted apply ask_inside check_bridge firewall remove restore status
        withdraw;
    tasks: STOP_DEADLINE Spawner StopRequest Tasks;
}
