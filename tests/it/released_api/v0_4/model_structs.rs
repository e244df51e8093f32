//! The exhaustive structs that release 0.4 exports in `corediscover::model`. Do not add fields to this list.

released_structs! {
    model::acl:
        Announcement { enforcement waits }
        Enforcement { level key_list_policy }
        Identity { accessor_id description permissions expires_at }
        ResolveToken { secret default_policy datacenter now }
        SecurityStatus { mode default_policy tokens_ready }
        Settings { enabled default_policy down_policy token_ttl enable_key_list_policy tokens secure anonymous_reboot_lock }
        Tokens { initial_management default agent agent_recovery config_file_service_registration dns replication }
        WhoIs { secret default_policy datacenter now };
    model::acl::audit:
        AuditReport { since dropped requests }
        AuditedRequest { method route source user user_agent accessor_id permission name count last_seen };
    model::acl::explain:
        Decision { is_allowed rule overridden }
        RoleLink { id name }
        Rule { kind name is_exact access source }
        Source { kind id name role };
    model::acl::login:
        Attributes { value list }
        Bindings { revision roles grants };
    model::acl::templates:
        Template { name description text };
    model::address:
        CandidateAddress { address origin verdict }
        Choice { address reason warning considered }
        Considered { address origin verdict }
        Facts { addresses default_interface default_v4 default_v6 inner_bridges files }
        Flags { up broadcast loopback point_to_point multicast }
        InterfaceAddress { interface address prefix flags }
        Refusal { reason advice considered };
    model::address::variables:
        Variable { name value };
    model::api::acl:
        AuthMethodRow { name kind display_name description max_token_ttl token_locality config create_index modify_index }
        BindingRuleRow { id description auth_method selector bind_type bind_name bind_vars create_index modify_index }
        Explanation { allowed decided_by summary rule overridden omitted notes }
        LoginRequest { auth_method bearer_token meta }
        RuleRow { text source reason };
    model::api::agent:
        AgentSelf { datacenter node_name node_id server version revision debug_config coordinate member stats meta }
        Myself { datacenter node_name node_id server version revision debug_config coordinate member stats meta };
    model::api::authorize:
        Authorization { authorized reason };
    model::api::config_entry:
        NewConfigEntry { kind name content };
    model::api::fields:
        Table { type_name names aliases };
    model::api::txn:
        ReadFields { last_contact known_leader }
        Transaction { ops is_read };
    model::architecture:
        UnknownArchitecture { 0 };
    model::catalog:
        Applied { reply changed }
        Autopilot { cleanup_dead_servers last_contact_threshold_ms max_trailing_logs min_quorum server_stabilization_time_ms
            redundancy_zone_tag disable_upgrade_migration upgrade_version_tag create_index modify_index }
        Changes { node_table service_table check_table nodes services keys servers tables tokens everything }
        Check { node check_id name status notes output service_id service_name service_tags kind interval timeout definition
            create_index modify_index }
        Deregistration { node service_id check_id }
        Indexed<()> { rows index }
        Instance { row service }
        KvAnswer { index rows }
        KvDelete { key recurse modify_index }
        KvEntry { key value flags session lock_index create_index modify_index }
        KvWrite { key value flags condition }
        Mesh { proxy connect locality }
        Node { id node address datacenter tagged_addresses meta create_index modify_index }
        NodeRegistration { id node address datacenter tagged_addresses meta }
        NodeRow { node services checks index }
        Nomination { serial node incarnation purpose }
        Outcome { index result changes }
        Registration { node skip_node_update service checks }
        ServerAnswer { index rows }
        ServerTable { born wanted nomination retired history failure autopilot epoch predecessors }
        Service { id name tags address tagged_addresses meta has_empty_meta port socket_path weights enable_tag_override
            kind mesh create_index modify_index }
        ServiceAddress { address port }
        ServiceRow { name instances index }
        Swap { node purpose at }
        TableIndexes { nodes services checks service_extinction kv tombstones }
        TxnAnswer { rows errors }
        TxnError { op what }
        Visible { whole part }
        Weights { passing warning };
    model::catalog::tables::acl:
        AclEnforcement { policy }
        AclSecurity { mode }
        AuthMethod { name display_name description max_token_ttl token_locality config create_index modify_index }
        Authorization { secret index }
        BindingRule { id description auth_method selector bind_type bind_name variable create_index modify_index }
        ChangedTokens { all groups }
        Grants { policies service_identities node_identities templated_policies }
        Link { id name }
        MachineSecrets { node_id policy_id tokens }
        NodeIdentity { node_name datacenter }
        Policy { id name description rules datacenters hash create_index modify_index }
        ReplicationPlan { remove write conflicts }
        Role { id name description grants hash create_index modify_index }
        ServiceIdentity { service_name datacenters }
        TemplatedPolicy { template name datacenters }
        Token { accessor_id secret_id description roles grants local auth_method expires_at created_at hash create_index
            modify_index }
        TokenChanged { revision }
        TokenIds { accessor_id secret };
    model::catalog::tables::cluster_ca:
        CaRoot { id trust_domain certificate leaf_ttl intermediate }
        ClusterCa { root key }
        Intermediate { root certificate }
        SetClusterCa { ca if_index }
        SignedCertificate { pem serial uri not_before not_after lifetime }
        SigningRequest { subject datacenter dns_names addresses public_key };
    model::catalog::tables::config_entries:
        ConfigEntry { content create_index modify_index };
    model::catalog::tables::coordinates:
        CoordinateUpdate { node coordinate };
    model::catalog::tables::coordinates::vivaldi:
        Coordinate { vec error adjustment height };
    model::catalog::tables::datacenters:
        Datacenters { mode primary servers version others };
    model::catalog::tables::prepared_queries:
        DnsOptions { ttl }
        Failover { nearest_n datacenters targets }
        FailoverTarget { peer datacenter }
        PreparedQuery { id name session token template service dns create_index modify_index }
        ServiceQuery { service failover only_passing ignore_check_ids near tags node_meta service_meta connect }
        Source { agent client near seed }
        Template { kind regexp remove_empty_tags };
    model::catalog::tables::reboot_lock:
        Grant { id node at services }
        RebootLock { grant };
    model::catalog::tables::restoring:
        RestorePart { id number last bytes };
    model::catalog::tables::sessions:
        LockDelay { since length }
        Session { id name node lock_delay behavior ttl node_checks service_checks checks create_index modify_index };
    model::cluster_key:
        NoKeyId {};
    model::configuration::item:
        Item { value lines };
    model::dns:
        Answer { rcode authoritative truncated answers authority additional outside }
        NameError { 0 }
        Network { first bits }
        Policy { node_ttl service_ttl soa only_passing enable_truncate udp_answer_limit a_record_limit node_meta_txt
            disable_compression }
        Queries { all by_token }
        Question { name kind target zone }
        Record { name ttl data }
        RecordType { 0 }
        Soa { primary mailbox serial refresh retry expire minimum }
        SoaPolicy { refresh retry expire min_ttl }
        View { catalog zones policy hidden agent client seed time queries }
        Zones { primary alternative datacenter };
    model::dns::wire:
        Edns { size options }
        Head { id recursion_desired recursion_available name kind edns }
        Query { id recursion_desired name kind edns };
    model::election:
        BirthRecord { accepted born refused_through cluster }
        Certificate { cluster_id epoch expect initial bound formed closed key_ring }
        Claim { machine_id address details created revision }
        ClaimDetails { incarnation name boot_id version protocol cluster }
        ClusterTag { id formed }
        InitialMember { machine_id incarnation address }
        LocalState { record peers }
        Machine { machine_id address incarnation boot_id name version expect key }
        Plan { role join cluster_id incarnation keys }
        Record { cluster_id role formed certificate }
        SeenServer { node_id name incarnation address expect cluster }
        View { claims strangers certificate };
    model::election::birth:
        BootstrapTimeouts { other_claim stall }
        Patience { other_claim stall };
    model::explain:
        Chain { service id node address port container in_dns links }
        Explanation { name kind subject summary dns chains omitted suggestions }
        Facts { view dns services checks members is_current last_contact api }
        Link { step state text output remedy }
        Lookup { name kind code records }
        Suggestion { name why };
    model::explain::containers:
        Machine { node survey has_registrator };
    model::federation:
        DatacenterView { name round_trip_ms servers }
        Problem { is_error message cause fix }
        Record { name cluster predecessors version primary servers }
        RemoteRows { datacenter ttl rows }
        ReplicationStatus { index last_success last_error error conflicts }
        Report { mode server primary_datacenter datacenters joining problems }
        ServerView { node address alive tags coord }
        WanServer { address raft_id tags };
    model::hcl:
        HclError { line column message };
    model::health:
        CheckDefinition { kind interval timeout success_before_passing failures_before_warning failures_before_critical
            deregister_critical_service_after output_max_size }
        ProbeTls { server_name skip_verify };
    model::history:
        Change { index time kind node service service_id check from to text };
    model::host_facts:
        Entry { path purpose mode folder }
        Holder { pid name program unit }
        Listener { protocol address port holder }
        Socket { path mode group podman };
    model::import:
        LeftOut { kind reason name }
        Lock { key session node }
        NodeRows { own services }
        RecordStats { count bytes }
        Rejection { position reason }
        Report { records left_out left_out_ids locks has_tokens datacenter };
    model::key_ring:
        NoRingState {};
    model::membership:
        Config { probe_interval calm_probe_interval tick_offset probe_timeout indirect_probes gossip_interval gossip_fanout
            retransmit_factor confirmations confirming_neighbours patience_silent patience_refused patience_stalled
            stall_grace sync_interval round_trip_interval reconnect_interval exchange_timeout failed_kept left_kept
            pruned_kept name_kept leaving_time }
        Locked { address has_key cluster own own_members }
        Member { name address port tags status incarnation }
        NoteTooLong { 0 }
        OtherCluster { address cluster members servers own own_members encrypt }
        RoundTrip { name node_id time note }
        Secrets { ring hears_plain speaks_plain random }
        TagsTooLong { bytes }
        UserEvent { id time name payload node_filter service_filter tag_filter }
        UserEventId { 0 };
    model::other_cluster:
        Place { program data_dir unit has_etcd };
    model::protection:
        Certificates { service verify_incoming own loaded authorities defects }
        Defect { kind file detail }
        Listener { service address }
        Protection { listeners certificates rejections anonymous }
        Rejection { server is_about_key error }
        Validity { file not_before not_after };
    model::provision:
        Spec { servers etcd etcd_user encrypt_file secure key fleet proxy scheduler signers binary datacenter domain address
            node dns_port client systemd system wan };
    model::provision::binary:
        Download { url sha512 };
    model::provision::docker_run:
        DockerRun { spec bridge expect image name hostname arguments }
        RunSpec { advertise join client };
    model::provision::draft:
        Draft { servers etcd etcd_files etcd_user encrypt_file secure discovery join fleet proxy scheduler signers binary
            datacenter domain advertise node dns_port client systemd system wan };
    model::provision::endpoint:
        Tls<()> { ca identity }
        TlsFiles<()> { ca cert key };
    model::provision::format:
        OutputFile { path text };
    model::provision::in_force:
        InForce { domain dns_port client secure };
    model::provision::lint:
        Finding { line column rule severity reason fix };
    model::provision::served:
        Document { path content_type text };
    model::provision::spec_file:
        SpecFileError { line column reason };
    model::provision::units:
        Place { head advertise is_server }
        UnitFile { name text };
    model::provision::vagrant:
        OwnBox { name url };
    model::provision::wan:
        Wan { join advertise translate primary };
    model::proxy:
        Build { version has_idle_close }
        Change { commands is_partial has_leftovers }
        DesiredRouting { groups faults }
        Group { kind rules urls members }
        Instance { node id address port tags healthy only_agent_failed }
        InstanceId { node id }
        Limits { connections connect client server }
        Listeners { settings local }
        Member { address wire healthy share }
        Process { socket map is_root files_max owner }
        Settings { domains only_tag bind http_port https_port certificate only_https accept_proxy resends stats }
        Wanted { groups faults };
    model::regexp:
        Bounded { regex size };
    model::registration:
        Binding { address port }
        Compat { tags_reversed network_address }
        DesiredService { service health hidden container started_at }
        Facts { id name image image_tags started_at state health environment labels exposed published network addresses }
        Health { status output }
        Ownership { owner hostname machine_address others cleanup kept_containers only_units running_names }
        Port { number protocol }
        Reading { services remarks }
        Registered { services checks }
        RegisteredCheck { status notes }
        RegisteredService { name tags address port meta }
        Rules { hostname owner forced_address machine_address internal explicit address_label tags drain compat }
        Service { id name tags port address meta check has_health }
        Survey { containers wanted remarks registered }
        Wanted { service health hidden container started_at };
    model::registration::checks:
        Target { address port exposed container };
    model::remote_exec:
        Announcement { prefix session }
        Job { command args script wait };
    model::resolved:
        Target { agent domain };
    model::scheduler:
        Schedule { cluster epoch unplanned grace_seconds units machines placements uses_pins pins extended attachments
            histories pushed transfers };
    model::scheduler::change:
        Submission { unit desired replaces hold adopt parsed };
    model::scheduler::executor:
        Actions { stop expired start leased withdrawn }
        Image { engine reference is_always_pulled }
        Inputs { now assignments refusals has_lease systemd services }
        Installed { assignment started is_first_attempt }
        Observed { load active sub result has_job activation };
    model::scheduler::liveness:
        Assessment { presence fenced };
    model::scheduler::messages:
        Assignment { unit desired token restarts held }
        Heartbeat { epoch report }
        Plan { cluster epoch units }
        Report { machine_id address metadata signers problem unmanaged epoch units markers inventory }
        UnitState { token version restarts phase hash load active sub health detail services };
    model::scheduler::overview:
        Alarm { message cause fix }
        CopyView { role up_to_date held state }
        MachineView { machine_id address presence drain metadata signers problem unmanaged }
        Overview { cluster unplanned outage grace_seconds machines units stopping alarms pins pinnable extended inventories
            reservations pushed transfers skipped }
        UnitView { version hash desired global exclusive services copies excluded moves };
    model::scheduler::planner:
        Decision { epoch machines placements pins };
    model::scheduler::rows:
        Machine { presence drain report }
        Move { time from to reason }
        Origin { name version signature }
        ParsedUnit { rules hash services }
        Placement { slots exclusive moves }
        SignedUnit { name text version signature origin }
        Slot { role token released }
        Unit { signed parsed desired restarts held };
    model::scheduler::services:
        LocalService { id name source failing withdrawn };
    model::scheduler::validation:
        UnitError { line reason };
    model::snapshot_file:
        Meta { id size index term version }
        SnapshotFile { meta state catalog consul };
    model::sync:
        CheckRegistration { check_id name notes service_id status definition token }
        GossipPort { blocked port only_other }
        LeaderView { members heard own_name datacenter leading_for }
        NotCounting {}
        NotTimerOwner {}
        Owned { services checks }
        ServiceRegistration { service checks replace_existing_checks token };
    model::sync::servers:
        ConfiguredServer { id name address incarnation voter caught_up leader last_index heard }
        DataSummary { keys services quiet_seconds age_seconds }
        Holdings { keys services quiet_seconds age_seconds }
        NotNow { 0 }
        Policy { mode replace_after }
        Proposal { old new }
        Replacement { swap age_ms }
        Report { mode replace_after_ms wanted wanted_by_operator servers pending proposal last reason epoch predecessors
            replacements holds }
        RequestRejected { 0 }
        ServerMember { id name address incarnation status cluster expect nomination }
        ServerReport { id name incarnation address voter leader up dead_for_ms stable_for_ms last_index heard_ms }
        View { configured joint members cluster catalog policy wall };
    model::template:
        FileToWrite { path user group mode append text }
        Options { language left_delimiter right_delimiter error_on_missing_key function_denylist sandbox_path destination }
        Rendered { text asked missing files printed }
        Scope { datacenter namespace partition peer sameness_group }
        TemplateError { phase file line column context message missing }
        VaultQuery { operation path data };
    model::unit_file:
        Position { line column }
        UnitOption { section key value };
    model::watch:
        Answer { status index body }
        Change { index json }
        Parameters { kind key prefix service tags only_passing state name filter }
        Question { route name query };
}
