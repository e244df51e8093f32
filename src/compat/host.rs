//! The released paths below `corediscover::host`.

pub use corediscover_host::{end_with_parent, name};
pub mod accounts {
    pub use corediscover_host::accounts::{group, names_by_uid, system_group, user};
}
pub mod address {
    pub use corediscover_host::address::{facts, refused, resolve};
}
pub mod agent_user {
    pub use corediscover_host::agent_user::{find, record};
}
pub mod bounded {
    pub use corediscover_host::bounded::{
        INPUT_BYTES_MAX, STREAM_BYTES_MAX, read, read_bulk, read_bulk_from, read_from, read_to_string,
    };
}
pub mod clock {
    pub use corediscover_host::clock::{is_container, is_synchronised};
}
pub mod data_dir {
    pub use corediscover_host::data_dir::{has_cluster_state, refuse_consul_server};
}
pub mod descriptors {
    pub use corediscover_host::descriptors::raise_limit;
}
pub mod disk {
    pub use corediscover_host::disk::{
        Disk, DiskFile, FileLock, FileLock as Held, HostDisk, is_full, may_fit, replace, replace_with_parts,
    };
}
pub mod docker_bridge {
    pub use corediscover_host::docker_bridge::address;
}
pub mod docker_client {
    pub use corediscover_host::docker_client::new;
}
pub mod docker_socket {
    pub use corediscover_host::docker_socket::{answers_without_tls, file, has_group, may_talk};
}
pub mod files {
    pub use corediscover_host::files::{
        ADVICE_NEWER, MODE_PRIVATE, MODE_PUBLIC, create_private_folder, create_private_folder_on, lock,
        read_at_most, read_if_there, read_if_there_on, read_text, read_text_at_most, remove_if_there,
        sync_folder, write_atomic, write_atomic_on,
    };
}
pub mod guard {
    pub use corediscover_host::guard::run;
}
pub mod handler {
    pub use corediscover_host::handler::{
        GRACE, Handler, Line, Signals, failure, leave_running, output, start_unprivileged, with_input,
    };
}
pub mod hint {
    pub use corediscover_host::hint::{
        HINT_PREFIX, WithHint, advise, advise_if_none, answer, causes, fault, report, split_answer,
    };
}
pub mod interfaces {
    pub use corediscover_host::interfaces::{addresses, default_gateway, network, not_bound};
}
pub mod listener {
    pub use corediscover_host::listener::{Socket, at_address, at_path};
}
pub mod log {
    pub use corediscover_host::log::{
        Facility, FileSettings, Level, Monitor, Outputs, Verbosity, follow, start,
    };
}
pub mod machine_id {
    pub use corediscover_host::machine_id::{MACHINE_ID_FILE, boot_id, read};
}
pub mod machine_tokens {
    pub use corediscover_host::machine_tokens::{Credential, read, read_copy, write_copy};
}
pub mod modes {
    pub use corediscover_host::modes::{Modes, is_world_readable};
}
pub mod names {
    pub use corediscover_host::names::{
        Resolver, connect, connector, http_client, resolve, resolve_address, resolve_blocking,
    };
}
pub mod net {
    pub use corediscover_host::net::{
        BINDING_BYTES, Datagrams, Encrypted, Listener, Network, ReadHalf, Stream, WriteHalf,
    };
}
pub mod new_key {
    pub use corediscover_host::new_key::new_key;
}
pub mod openssl {
    pub use corediscover_host::openssl::init;
}
pub mod own_user {
    pub use corediscover_host::own_user::become_it;
}
pub mod pid_file {
    pub use corediscover_host::pid_file::PidFile;
}
pub mod platform {
    pub use corediscover_host::platform::{HostPlatform, Platform};
}
pub mod process {
    pub use corediscover_host::process::{Memory, memory, open_files, processor_time};
}
pub mod program {
    pub use corediscover_host::program::{own_path, run, within};
}
pub mod runtime {
    pub use corediscover_host::runtime::{build, compute, compute_each_poll, spawn_blocking};
}
pub mod site {
    pub use corediscover_host::site::Site;
}
pub mod socket_owner {
    pub use corediscover_host::socket_owner::of_client;
}
pub mod sockets {
    pub use corediscover_host::sockets::{command_lines, listeners, own_unit, runs};
}
pub mod tasks {
    pub use corediscover_host::tasks::{Ended, STOP_DEADLINE, Spawner, StopRequest, Task, Tasks};
}
pub mod timers {
    pub use corediscover_host::timers::{begin, end_about, next_tick, since_tick, ticks};
}
pub mod tls {
    pub use corediscover_host::tls::{
        Authorities, Authority, AutoTls, CertificateRequest, CertificateRequest as Wanted, CheckClient,
        CheckHandshake, HANDSHAKE_RECORD, Identity, Issued, Requirements, SharedServerConfig,
        SharedServerConfig as Served, TlsFiles, Trust, cipher_suite, client, connecting,
        is_about_certificates, is_about_plain_answer, is_cause, listening, listening_with, new_authority,
        server,
    };
    pub mod cluster_ca {
        pub use corediscover_host::tls::cluster_ca::{
            NewKey, colon_hex, new_key, new_root, permits_intermediate, public_key_of, renewal_delay, sign,
            sign_intermediate,
        };
    }
}
pub mod unit_files {
    pub use corediscover_host::unit_files::{
        FLEET_FOLDER, FOLDERS, UnitFile, all, check_readable, find, services_with, systemd_runs,
    };
}
pub mod unix_socket {
    pub use corediscover_host::unix_socket::Rights;
}
pub mod versioned {
    pub use corediscover_host::versioned::{Format, Migration, VersionedError};
}
