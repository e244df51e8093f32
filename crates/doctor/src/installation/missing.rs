//! Derives the settings for a missing unit from the units that are installed.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use corediscover_agent_config::{GOSSIP_BIRTH_FILE, GOSSIP_BIRTH_FORMAT, PEERS_FILE, PEERS_FORMAT};
use corediscover_bootstrap::remembered;
use corediscover_election::BirthRecord;
use corediscover_host::files::read_if_there;
use corediscover_host::unit_files;
use corediscover_host::unit_files::FLEET_FOLDER;
use corediscover_provision::model::etcd::ETCD_LOCAL;
use corediscover_provision::model::spec::Servers;
use corediscover_provision::model::units::{AGENT, INSTALL, RESOLVED};
use corediscover_resolver::model::RESOLVER;

use super::Installation;
use crate::model::command_line;
use crate::model::missing_units::UnitSettings;

impl Installation {
    /// Returns the settings for generating missing units. `docker` indicates whether Docker is installed.
    pub(crate) fn known(&self, docker: bool) -> UnitSettings {
        UnitSettings { docker, resolver: unit_files::find(RESOLVER).is_some(), ..self.of_units() }
    }

    /// Returns the settings for generating missing units, as far as the units and the data directory imply them.
    pub fn of_units(&self) -> UnitSettings {
        let local = || vec![("--etcd", ETCD_LOCAL.to_owned())];
        let mut meet = without_etcd(&self.data_dir).unwrap_or_else(local);
        if let Some(given) = &self.etcd {
            meet = vec![("--etcd", given.endpoints().join(","))];
            let files = [
                ("--etcd-ca", given.files().ca),
                ("--etcd-cert", given.files().cert),
                ("--etcd-key", given.files().key),
                ("--etcd-user-file", given.files().user),
            ];
            let named = files.into_iter().filter_map(|(flag, path)| Some((flag, path?)));
            meet.extend(named.map(|(flag, path)| (flag, path.display().to_string())));
        }
        let is_fleets = |name: &str| self.file_of(name).is_some_and(|path| path.starts_with(FLEET_FOLDER));
        UnitSettings {
            program: self.program.clone(),
            binary: self.binary(),
            domain: self.domain.clone(),
            dns_port: self.dns_port,
            client: self.dns.clone(),
            meet,
            fleet: is_fleets(AGENT) || is_fleets(RESOLVED),
            docker: false,
            resolver: false,
            systemd: None,
        }
    }

    /// Returns the path of the binary that the units run. Skips the install unit, which runs a shell.
    fn binary(&self) -> Option<String> {
        let units = self.units.iter().filter(|(name, _)| *name != INSTALL);
        let mut commands = units.flat_map(|(_, unit)| command_line::commands(&unit.texts()));
        let program = commands.find(|command| command.option == "ExecStart")?.words.into_iter().next()?;
        Path::new(&program).is_absolute().then_some(program)
    }
}

/// Reconstructs the `--join` and `--servers` flags from the agent's data directory, for a cluster that was
/// bootstrapped through gossip. Returns `None` if the directory does not belong to such a cluster.
///
/// Without these flags the new unit would wait for an etcd that does not exist. A server finds the initial
/// servers in its bootstrap certificate. A client has only peer addresses, so it gets `--servers 1`, which
/// keeps it a client.
fn without_etcd(data_dir: &Path) -> Option<Vec<(&'static str, String)>> {
    // Files that cannot be read are reported by another check.
    if remembered(data_dir).is_ok_and(|(_, local)| local.record.is_some()) {
        return None;
    }
    let file = |name: &str| read_if_there(&data_dir.join(name)).ok().flatten();
    let record =
        file(GOSSIP_BIRTH_FILE).and_then(|bytes| GOSSIP_BIRTH_FORMAT.decode::<BirthRecord>(&bytes).ok());
    let accepted =
        record.filter(|record| record.born || record.cluster.is_some()).and_then(|record| record.accepted);
    let first = accepted.and_then(|certificate| {
        let places = certificate.initial.iter().map(|member| member.address.parse::<SocketAddr>());
        let servers: Servers = certificate.expect.to_string().parse().ok()?;
        Some((servers, places.collect::<Result<Vec<_>, _>>().ok()?))
    });
    let remembers = || {
        let peers = file(PEERS_FILE).and_then(|bytes| PEERS_FORMAT.decode::<Vec<SocketAddr>>(&bytes).ok());
        peers.filter(|peers| !peers.is_empty()).map(|peers| (Servers::one(), peers))
    };
    let (servers, places) = first.or_else(remembers)?;
    let places: Vec<IpAddr> = places.iter().map(SocketAddr::ip).collect();
    let join: Vec<String> = places.iter().map(ToString::to_string).collect();
    Some(vec![("--join", join.join(",")), ("--servers", servers.count().to_string())])
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use corediscover_base::names::ClusterId;
    use corediscover_election::{Certificate, Incarnation, InitialMember};
    use corediscover_host::files::{MODE_PRIVATE, write_atomic};
    use corediscover_provision::model::draft::Draft;
    use corediscover_provision::model::format::Format;
    use corediscover_provision::model::units::AGENT;

    use super::{BirthRecord, GOSSIP_BIRTH_FILE, GOSSIP_BIRTH_FORMAT, Installation, PEERS_FILE};

    /// Returns the suggested flags for a machine that has no agent unit and these files in its data directory.
    #[track_caller]
    fn with_data(files: &[(&str, &[u8])]) -> String {
        let dir = tempfile::tempdir().unwrap();
        for (name, bytes) in files {
            write_atomic(&dir.path().join(name), bytes, MODE_PRIVATE).unwrap();
        }
        let mut settings = Installation::with_defaults(Vec::new());
        dir.path().clone_into(&mut settings.data_dir);
        let command = settings.of_units().command(&[AGENT]);
        let flags = command.split_once(&format!(" --only {AGENT} ")).unwrap().1;
        flags.strip_suffix(" --out /etc/systemd/system").unwrap().to_owned()
    }

    #[test]
    fn agent_unit_needs_no_etcd_after_gossip_bootstrap() {
        let peers = br#"{"format": 1, "data": ["10.0.0.2:8301", "[fd00::3]:8301"]}"#;
        let member = |number: u8| InitialMember {
            machine_id: format!("m{number}").parse().unwrap(),
            incarnation: Incarnation::from_random(number.into()),
            address: format!("10.0.0.{number}:8300"),
        };
        let certificate = Certificate {
            cluster_id: ClusterId::from_random(1),
            epoch: 1,
            expect: 3,
            initial: (1..=3).map(member).collect(),
            bound: BTreeSet::new(),
            formed: true,
            closed: Vec::new(),
            key_ring: None,
        };
        let record = BirthRecord { accepted: Some(certificate), born: true, ..BirthRecord::default() };
        let formed = GOSSIP_BIRTH_FORMAT.encode(&record).unwrap();
        let unformed = GOSSIP_BIRTH_FORMAT.encode(&BirthRecord::default()).unwrap();
        let (record_file, peers_file) = (GOSSIP_BIRTH_FILE, PEERS_FILE);
        let servers = "--join 10.0.0.1,10.0.0.2,10.0.0.3 --servers 3";
        assert_eq!(with_data(&[(record_file, &formed), (peers_file, peers)]), servers);
        // A client has only the peers file.
        let client = "--join 10.0.0.2,fd00::3 --servers 1";
        assert_eq!(with_data(&[(peers_file, peers)]), client);
        assert_eq!(with_data(&[(record_file, &unformed), (peers_file, peers)]), client);
        for files in [&[][..], &[(peers_file, &b"{"[..])], &[(peers_file, b"[]")]] {
            assert_eq!(with_data(files), "--etcd http://127.0.0.1:2379");
        }
        // The spec accepts these flags.
        let joins = vec!["10.0.0.2".parse().unwrap(), "fd00::3".parse().unwrap()];
        let draft = Draft { join: joins, servers: Some("1".parse().unwrap()), ..Draft::default() };
        assert!(draft.into_spec(Format::Units).is_ok());
    }
}
