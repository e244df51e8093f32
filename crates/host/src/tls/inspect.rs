//! Inspects configured certificates with the same parsers and verifiers that connections use.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use corediscover_base::protection::{Certificates, Defect, DefectKind, Service, Validity};
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use x509_parser::parse_x509_certificate;

use super::identity::{certificates, files, read_private_key};
use super::{Authorities, Identity, Trust, client};
use crate::hint::causes;
use crate::modes::is_world_readable;

/// The TLS files of one of the agent's services, and the requirements for them.
#[derive(Debug, Clone)]
pub struct TlsFiles {
    pub service: Service,
    /// The paths of the certificate and its private key.
    pub certificate: Option<(PathBuf, PathBuf)>,
    pub authorities: Vec<PathBuf>,
    pub verify_incoming: bool,
    /// The name that a server's certificate must contain.
    pub server_name: Option<String>,
}

impl TlsFiles {
    /// Reads the files, and reports all their defects and validity periods.
    pub fn inspect(&self) -> Certificates {
        let mut report = Certificates {
            service: self.service,
            verify_incoming: self.verify_incoming,
            own: None,
            loaded: None,
            authorities: Vec::new(),
            defects: Vec::new(),
        };
        let mut trusted = Vec::new();
        for path in &self.authorities {
            for file in read(path, files, &mut report).unwrap_or_default() {
                let found = read(&file, certificates, &mut report).unwrap_or_default();
                report.authorities.extend(found.iter().filter_map(|one| validity(&file, one)));
                trusted.extend(found);
            }
        }
        // With an incomplete list of CAs, a good certificate would appear untrusted.
        let trusted = report.defects.is_empty().then_some(Authorities(trusted));
        let Some((file, key_file)) = &self.certificate else { return report };
        let chain = read(file, certificates, &mut report).unwrap_or_default();
        let key = read(key_file, read_private_key, &mut report);
        if key.is_some() && read(key_file, is_world_readable, &mut report) == Some(true) {
            report.defects.push(defect(DefectKind::Exposed, key_file, "it is a private key".to_owned()));
        }
        let Some((own, intermediates)) = chain.split_first() else { return report };
        report.own = validity(file, own);
        report.authorities.extend(intermediates.iter().filter_map(|one| validity(file, one)));
        report.defects.extend(self.wrong_kind(own).map(|(kind, detail)| defect(kind, file, detail)));
        if let Some(key) = key {
            let origin = format!("the certificate and the private key {}", key_file.display());
            match self.objection(Identity { chain, key, origin }, trusted) {
                Ok(found) => report.defects.extend(found.map(|why| defect(DefectKind::Untrusted, file, why))),
                Err(error) => report.defects.push(defect(DefectKind::Unusable, file, causes(&error))),
            }
        }
        report
    }

    /// Returns why other agents distrust the certificate. Fails if the certificate does not match its key.
    fn objection(&self, identity: Identity, trusted: Option<Authorities>) -> anyhow::Result<Option<String>> {
        client(Trust::Nobody, Some(identity.clone()))?;
        // The validity period is reported separately, and the CAs of HTTPS sign only the callers' certificates.
        let applies = self.service == Service::Rpc && identity.not_valid_at(jiff::Timestamp::now()).is_none();
        trusted.filter(|_| applies).map_or(Ok(None), |trusted| trusted.objection(&identity, None))
    }

    fn wrong_kind(&self, own: &CertificateDer<'_>) -> Option<(DefectKind, String)> {
        // `objection` reports a certificate that cannot be parsed.
        let (_, parsed) = parse_x509_certificate(own).ok()?;
        if let Some(usage) = parsed.extended_key_usage().ok()? {
            let lacks = |name: &str| format!("its extended key usage lacks `{name}`");
            if self.service == Service::Rpc && self.verify_incoming && !usage.value.client_auth {
                return Some((DefectKind::NotForClients, lacks("clientAuth")));
            }
            if !usage.value.server_auth {
                return Some((DefectKind::NotForServers, lacks("serverAuth")));
            }
        }
        let name = self.server_name.as_deref()?;
        let verified =
            verify_server_name(&ParsedCertificate::try_from(own).ok()?, &ServerName::try_from(name).ok()?);
        verified.is_err().then(|| (DefectKind::NotForServers, format!("it lacks the name {name}")))
    }
}

/// Applies `reader` to `path`, and records a failure as a defect.
fn read<T>(path: &Path, reader: fn(&Path) -> anyhow::Result<T>, report: &mut Certificates) -> Option<T> {
    let record = |error: &anyhow::Error| {
        let kind = match error.downcast_ref::<std::io::Error>().map(std::io::Error::kind) {
            Some(ErrorKind::NotFound) => DefectKind::Missing,
            Some(ErrorKind::PermissionDenied) => DefectKind::Unreadable,
            _ => DefectKind::Unusable,
        };
        // The underlying error of the PEM parser can quote a line of a private key.
        report.defects.push(defect(kind, path, error.to_string()));
    };
    reader(path).inspect_err(record).ok()
}

fn defect(kind: DefectKind, file: &Path, detail: String) -> Defect {
    Defect { kind, file: file.display().to_string(), detail }
}

fn validity(file: &Path, certificate: &[u8]) -> Option<Validity> {
    let (_, parsed) = parse_x509_certificate(certificate).ok()?;
    let (not_before, not_after) =
        (parsed.validity().not_before.timestamp(), parsed.validity().not_after.timestamp());
    Some(Validity { file: file.display().to_string(), not_before, not_after })
}
