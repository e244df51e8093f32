//! Builds the fix for an agent that does not start because it may not read a certificate or a key.

use std::path::Path;

use corediscover_base::shell::quote;
use corediscover_provision::model::units::AGENT;

const GROUP: &str = "corediscover-tls";

/// Returns the commands that let the agent read the TLS file that its last error names, if it names one.
pub(super) fn fix(error: &str) -> Option<String> {
    let (before, _) = error.split_once("; Permission denied")?;
    let (_, file) = before.rsplit_once("cannot read ")?;
    // Other files, such as those in the data directory, need a different fix.
    let extension = Path::new(file).extension()?.to_str()?;
    if !file.starts_with('/') || !matches!(extension, "pem" | "key" | "crt") {
        return None;
    }
    let file = quote(file);
    let directory = format!("/etc/systemd/system/{AGENT}.d");
    Some(format!(
        "groupadd -f --system {GROUP} && chgrp {GROUP} {file} && chmod g+r {file} && mkdir -p {directory} && \
         printf '\\n[Service]\\nSupplementaryGroups={GROUP}\\n' | tee -a {directory}/tls.conf && \
         systemctl daemon-reload && systemctl restart {AGENT} # the agent also needs access to the directory of the file"
    ))
}

#[cfg(test)]
mod tests {
    use super::fix;

    #[test]
    fn only_an_unreadable_tls_file_is_given_to_the_group() {
        let command = fix("error: cannot read /etc/a b.pem; Permission denied (os error 13)").unwrap();
        assert!(command.contains("chgrp corediscover-tls '/etc/a b.pem' && "), "{command}");
        assert!(command.contains("SupplementaryGroups=corediscover-tls"), "{command}");
        assert_eq!(fix("error: cannot read /etc/a.pem; No such file or directory (os error 2)"), None);
        assert_eq!(fix("error: cannot read /data/raft.db; Permission denied (os error 13)"), None);
    }
}
