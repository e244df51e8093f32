//! The exhaustive structs that release 0.4 exports outside `corediscover::model`. Do not add fields to this list.

released_structs! {
    agent:
        AgentState { formed leader predecessors ring };
    agent::acl:
        DnsView { visible by_token }
        Seen { visible by_token }
        Setup { settings keeps_tokens waits data_dir node datacenter replica consensus };
    agent::checks:
        AgentTls { identity authorities };
    agent::config:
        Acl { settings persists_tokens is_configured }
        AclFragment { enabled datacenter default_policy down_policy token_ttl enable_key_list_policy
            enable_token_persistence tokens secure anonymous_reboot_lock }
        AutopilotFragment { cleanup_dead_servers last_contact_threshold max_trailing_logs min_quorum
            server_stabilization_time redundancy_zone_tag disable_upgrade_migration upgrade_version_tag }
        CheckPolicy { remote_commands output_max discards_output }
        CheckTls { certificate authorities }
        Connect { enabled is_default leaf_ttl cluster_id intention_policy issues_certificates requests_certificate dns_san
            ip_san }
        DnsTtl { node service }
        Encrypt { key demanded never_plain in_memory }
        EncryptFragment { encrypt encrypt_file encrypt_verify_incoming encrypt_verify_outgoing disable_keyring_file }
        Fragment { node_name node_id node_meta tagged_addresses datacenter domain alt_domain data_dir server server_at dev
            bootstrap bootstrap_expect bind_addr advertise_addr client_addr addresses_http addresses_dns addresses_https
            port_dns port_http port_https port_server port_serf_lan retry_join retry_interval recursors log_level pid_file
            leave_on_terminate skip_leave_on_interrupt check_update_interval check_output_max_size discard_check_output
            enable_script_checks enable_local_script_checks disable_remote_exec replace replace_after dns_only_passing
            dns_enable_truncate dns_disable_compression dns_node_meta_txt dns_node_ttl dns_service_ttl dns_udp_answer_limit
            dns_a_record_limit dns_recursor_timeout dns_recursor_strategy limits_http_max_conns_per_client
            limits_kv_max_value_size limits_rpc_max_conns_per_client ui soa_refresh soa_retry soa_expire soa_min_ttl
            protection encrypt tls connect wan acl autopilot http log telemetry services checks watches warnings }
        HttpFragment { response_headers block_endpoints allow_write_http_from allowed_hosts socket_mode socket_user
            socket_group https_handshake_timeout default_query_time max_query_time txn_max_req_len }
        HttpRules { response_headers blocked writers allowed_hosts sockets handshake wait wait_max txn_bytes }
        LogFragment { json file rotate_bytes rotate_duration rotate_max_files enable_syslog syslog_facility }
        Ports { dns http https server serf_lan }
        PostSettings { url method header timeout skip_verify }
        RpcTls { certificate authorities verify_incoming verify_outgoing server_name }
        Settings { node_name node_id node_meta tagged_addresses datacenter domain alt_domain data_dir dev server bootstrap
            expect bind advertise advertise_reason http https tls encrypt connect wan acl dns dns_on_port_53 ports
            retry_join retry_interval recursors recursor_timeout recursor_random only_passing enable_truncate
            disable_compression node_meta_txt dns_ttl udp_answer_limit a_record_limit soa http_connections_per_client
            rpc_connections_per_client http_rules telemetry log kv_value_bytes ui log_level pid_file leave_on_terminate
            leave_on_interrupt autopilot replace replace_after check_update_interval check_policy remote_exec services
            checks watches warnings ignored_protection }
        Soa { refresh retry expire min_ttl }
        TelemetryFragment { metrics_prefix disable_hostname prometheus_retention_time statsd_address statsite_address
            dogstatsd_addr dogstatsd_tags prefix_filter filter_default }
        Tls { certificate client_authorities newest_only cipher_suites rpc checks }
        Wan { retry_join retry_interval advertise bind port allowed translates primary max_stale }
        WatchDefinition { watch datacenter token handler };
    agent::consensus:
        Leader { id peer here }
        LogState { end committed }
        Peer { name address incarnation }
        Settings { disk platform data peer };
    agent::dns:
        Counters { overflowed lost connections_refused }
        DnsSettings { zone alternative_zone policy recursors strategy recursor_timeout };
    agent::handle:
        AgentHandle { identity replica consensus members local dead_nodes leaving history keys acl federation }
        Blocking { index wait }
        ConsensusStatus { state term leader_address leader_name last_log_index last_log_term commit_index applied_index
            peers storage }
        Freshness { known_leader last_contact }
        Identity { node_id node_name datacenter domain advertise server node_meta listeners pretty debug_config }
        JoinReport { joined failures other_clusters locked }
        Keys { ring demanded }
        Maintenance { service_id enable reason }
        NoLeader {}
        NoSuchMember { 0 }
        Peer { id name address voter leader incarnation }
        ProbeOrder { generation definition soon }
        ServerRead { query mode blocking };
    agent::http:
        Access { blocked writers }
        BlockingLimits { usual longest }
        InsideReply { status index body }
        Limits { connections connections_per_client idle_deadline head_deadline body_deadline handshake_deadline value_bytes
            txn_bytes body_bytes snapshot_bytes snapshot_deadline waits }
        Settings { limits access allowed_hosts headers telemetry reload inspector dns_policy alternative_zone ui data_dir
            intention_policy }
        Waits { usual longest };
    agent::leader:
        AclDuty { management replica consensus platform }
        Settings { node_name datacenter autopilot };
    agent::local:
        ConfiguredCheck { file check }
        Settings { data_dir node check_update_interval output_max discards_output remote_commands services checks };
    agent::membership:
        Joining { retry_join remembered retry_interval }
        Settings { name advertise tags seed config };
    agent::replica:
        Settings { disk platform data };
    agent::rpc:
        Certificates { connecting listening server_name verify_incoming verify_outgoing enrolling is_automatic }
        Hello { version cluster node name protocol }
        Link { network from encryption }
        Request { method body };
    agent::rpc::messages:
        FollowQuestion { have }
        KvReadQuestion { query mode blocking }
        PromiseQuestion { cluster released }
        ReadIndex { index discovery }
        ReadIndexQuestion { mode };
    agent::telemetry:
        Settings { prefix hostname prometheus statsd statsite dogstatsd dogstatsd_tags filter filter_default };
    bootstrap:
        AgentStatus { formed leader predecessors ring }
        Answered { url version ahead_seconds }
        EndpointStatus { url version ahead_seconds }
        Examined { space view other members }
        NewClaim { machine_id address details replaces }
        Settings { machine_id address name expect data_dir patience key }
        Tls { authority identity }
        User { name password };
    bootstrap::keys:
        Pair { key value created modified };
    client:
        AgentCheck { id name status notes output service_id }
        AgentService { id name tags meta port address }
        MachineTokenSource { token data_dir has_copy is_required }
        Member { name addr port tags status }
        Reply { status headers body };
    fleet:
        Answer { stdout stderr code }
        Lost {}
        Machine { target connection survey }
        Settings { user keys known_hosts accept_new timeout config token };
    fleet::doctor:
        Check { name findings not_checked }
        Finding { level symptom cause fix }
        Report { settings checks notes };
    fleet::doctor::acl_policy:
        Member { name is_server protocol tag };
    fleet::doctor::address:
        Facts { advertise advertised machine unit show };
    fleet::doctor::certificates:
        Facts { certificates rejections role now };
    fleet::doctor::clock:
        Facts { synchronised container others }
        Other { name ahead_seconds }
        RemoteClock { name ahead_seconds };
    fleet::doctor::cluster:
        AgentView { disagreements voters cluster peers heard_millis_ago }
        Facts { agent told should_answer place here }
        Peer { name rpc alive cluster }
        Told { disagreements voters cluster peers heard_millis_ago };
    fleet::doctor::cluster_key:
        Facts { gossip open_etcd user_data }
        Gossip { port ring keyless };
    fleet::doctor::command_line:
        Command { option words };
    fleet::doctor::coverage:
        Gap { reason detail }
        Skip { check detail reason fix };
    fleet::doctor::docker:
        Facts { host socket engine installed needed has_group };
    fleet::doctor::environment:
        Environment { program agent variables supervisor has_scheduler is_root missing };
    fleet::doctor::etcd:
        Endpoint { url version here }
        Facts { endpoints spaces unit }
        Spaces { used foreign removal formed };
    fleet::doctor::exposure:
        OpenPort { service address reachable_by protected_by anonymous_access close };
    fleet::doctor::gossip_port:
        CutOff { node blocked text }
        Here { node port firewall others }
        LocalMachine { node port firewall others };
    fleet::doctor::identity:
        Facts { path file program data_dir own_disk own_addresses claims members }
        Member { name address alive disk cluster };
    fleet::doctor::keys:
        Facts { view members cluster prefix remove };
    fleet::doctor::missing_units:
        Known { program binary domain dns_port client meet fleet docker resolver systemd }
        UnitSettings { program binary domain dns_port client meet fleet docker resolver systemd };
    fleet::doctor::open_docker:
        ApiProbe { at answers }
        Asked { at answers }
        Facts { asked settings sockets }
        Setting { path text };
    fleet::doctor::ports:
        Needed { what protocol address port }
        RequiredPort { what protocol address port };
    fleet::doctor::resolver:
        ContainerLookup { container server answer behind }
        Facts { name runs applied agent resolver library for_containers inside installed docker podman wanted told said
            firewall unit apply explain }
        Inside { container server answer behind };
    fleet::doctor::security:
        Member { name is_server tags };
    fleet::doctor::tokens:
        Permission { resource access name }
        UnitToken { unit kind origin problems };
    fleet::doctor::units:
        Facts { units agent_answers uptime_seconds files wanted known };
    fleet::model::departure:
        Leaving { name status };
    fleet::model::examination:
        Common { finding machines };
    fleet::model::formation:
        Asked { servers datacenter domain dns_port }
        Facts { name hostname machine_id boot_id advertise connected_to reached_at networks unit settings wan units enabled
            down starting restarting version members cluster key remembers runs denies security stale docker podman
            podman_lacks_dns haproxy group_fix systemd selinux resolved }
        MemberView { hostname address }
        Part { address becomes }
        Plan { parts join servers settings }
        RequestedSettings { servers datacenter domain dns_port }
        Seen { hostname address }
        Settings { datacenter domain dns_port notes };
    fleet::model::known_hosts:
        Place { file line };
    fleet::model::machines:
        Target { name user host port vagrant metadata };
    fleet::model::offers:
        Offers { exchanges host_keys ciphers macs };
    fleet::model::overview:
        Instance { service machine port container since state }
        Runs { services checks containers };
    fleet::model::placement:
        Host { name id metadata units }
        NoPlace { 0 };
    fleet::model::requirements:
        Requirements { global machine_id machine_of metadata conflicts replaces exclusive pinned attachments memory
            start_first unknown };
    fleet::model::route:
        Here { home user uid hostname variable }
        LocalUser { home user uid hostname variable }
        Route { host port user via identities certificates only_identities agent known_as known_hosts system_known_hosts
            revoked_keys host_keys unread };
    fleet::model::schedule:
        Candidate { name metadata survey }
        Known { name metadata survey }
        UnitToPlace { name text asks }
        Wanted { name text asks };
    fleet::model::securing:
        Member { name node has_leader security peers installation conflict }
        Peer { name status tags };
    fleet::model::ssh_config:
        Asked { host user local_user }
        Line { keyword words rest place included }
        MatchContext { host user local_user };
    fleet::model::survey:
        Survey { machine_id user hostname architecture reached_at systemd units own has_scheduler scheduled settings }
        UnitRecord { name text desired load active sub };
    fleet::model::tables:
        DescribedFileRow { file description }
        MachineRow { place hostname metadata }
        NamedUnitRow { state hostname }
        Place { name id ip }
        UnitFileRow { unit hash dstate state target global }
        UnitRow { unit machine load active sub hash }
        View { full no_legend fields };
    fleet::up:
        Done { binary units is_member started revived starting keeps to_restart }
        InstallReport { binary units is_member started revived starting keeps to_restart };
    host::disk:
        HostDisk {};
    host::handler:
        Signals { stopping others };
    host::log:
        FileSettings { path bytes_max age_max kept_max }
        Outputs { json file syslog };
    host::machine_tokens:
        Credential { secret agent_uid };
    host::names:
        Resolver {};
    host::platform:
        HostPlatform {};
    host::process:
        Memory { allocated resident };
    host::site:
        Site { disk network platform };
    host::tls:
        CertificateRequest { name names addresses days }
        CheckHandshake { server_name skip_verify http2 }
        Issued { certificate key }
        Requirements { authorities newest_only cipher_suites }
        TlsFiles { service certificate authorities verify_incoming server_name }
        Wanted { name names addresses days };
    host::tls::cluster_ca:
        NewKey { private public };
    host::unit_files:
        UnitFile { path text drop_ins };
    host::unix_socket:
        Rights { mode user group };
    migrate:
        Cluster { side client }
        Migration { consul ours options };
    migrate::model:
        Counts { in_consul equal to_write different }
        Options { overwrite without_acls follow }
        Plan { steps problems counts other_tokens }
        Problem { reason label };
    provision_server:
        Settings { listen url program draft explained };
    proxy:
        Settings { site image folder launcher options };
    registrator:
        EngineVersion { version api }
        Identity { id hostname }
        Listing { containers unreadable unanswered }
        Settings { hostname address internal explicit address_label tags deregister cleanup resync retry_attempts
            retry_interval renewal drain compat trust };
    render:
        Asking { max_stale wait namespace retry }
        Command { line environment time_max }
        Environment { pristine allowed denied custom }
        FileSettings { mode user group backup create_folders }
        Progress { is_complete changes }
        QuerySettings { max_stale wait namespace retry }
        Retry { attempts pause pause_max }
        Settings { templates once skips_mistakes preview asking vault variables }
        TemplateSettings { source destination options file check command wait error_is_fatal }
        VaultSettings { address namespace token token_file renew_token unwrap_token unwrapped ca_cert ca_path ca_cert_bytes
            client_cert client_key server_name verify retry default_lease renewal_threshold }
        Wait { min max };
    resolved:
        ApplyReport { mode changes notes }
        Asked { server answer behind }
        ContainerProblem { cause fix }
        ContainerQuery { server answer behind }
        Containers { bridge restart }
        DesiredSetup { mode target containers }
        Done { mode changes notes }
        Status { systemd resolves mode settings containers docker name agent machine container }
        Wanted { mode target containers };
}
