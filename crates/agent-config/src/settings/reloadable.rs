//! Which settings a reload applies to the running agent, and which need a restart.

use super::Settings;

/// Returns the keys of the non-reloadable fields that differ. A new `Settings` field is a compile error until
/// it is added to one of the two lists.
macro_rules! differing {
    ($old:ident, $new:ident, reloadable: $($reloadable:ident)+, others: $($field:ident $key:literal)+) => {{
        let Settings { $($reloadable: _,)+ $($field: _,)+ } = $old;
        let mut keys = Vec::new();
        $(if $old.$field != $new.$field { keys.push($key); })+
        keys.dedup();
        keys
    }};
}

impl Settings {
    /// Applies the services, checks, watches, log level and certificates of `new`. Returns the keys of any
    /// other changed settings, which take effect at the next start.
    #[must_use]
    pub fn take_reloadable(&mut self, new: Self) -> Vec<&'static str> {
        let others = self.keys_that_differ(&new);
        self.services = new.services;
        self.checks = new.checks;
        self.watches = new.watches;
        self.log_level = new.log_level;
        self.tls = new.tls;
        others
    }

    fn keys_that_differ(&self, new: &Self) -> Vec<&'static str> {
        differing!(self, new,
            reloadable: services checks watches log_level tls warnings advertise_reason,
            others:
                encrypt "encrypt"
                node_name "node_name"
                node_id "node_id"
                node_meta "node_meta"
                tagged_addresses "tagged_addresses"
                datacenter "datacenter"
                domain "domain"
                alt_domain "alt_domain"
                data_dir "data_dir"
                dev "dev"
                server "server"
                bootstrap "bootstrap"
                expect "bootstrap_expect"
                bind "bind_addr"
                advertise "advertise_addr"
                http "client_addr"
                https "client_addr"
                dns "client_addr"
                ports "ports"
            dns_on_port_53 "ports"
            connect "connect or auto_encrypt or default_intention_policy"
                acl "acl"
                wan "WAN settings"
                retry_join "retry_join"
                retry_interval "retry_interval"
                recursors "recursors"
                recursor_timeout "dns_config"
                recursor_random "dns_config"
                only_passing "dns_config"
                enable_truncate "dns_config"
                disable_compression "dns_config"
                node_meta_txt "dns_config"
                dns_ttl "dns_config"
                udp_answer_limit "dns_config"
                a_record_limit "dns_config"
                soa "dns_config"
                http_connections_per_client "limits"
                kv_value_bytes "limits"
                rpc_connections_per_client "limits"
                http_rules "http_config"
                telemetry "telemetry"
                log "log_file"
                ui "ui_config"
                pid_file "pid_file"
                leave_on_terminate "leave_on_terminate"
                leave_on_interrupt "skip_leave_on_interrupt"
                autopilot "autopilot (if the cluster has no such settings yet)"
                replace "replace"
                replace_after "replace_after"
                check_update_interval "check_update_interval"
                check_policy "agent-wide check settings"
                remote_exec "disable_remote_exec"
        )
    }
}
