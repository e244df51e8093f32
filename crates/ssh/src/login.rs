//! SSH public key authentication, trying the SSH agent's keys first and then key files. Passwords are not
//! supported.

use std::path::PathBuf;

use anyhow::Context as _;
use corediscover_base::shell::quote;
use corediscover_host::hint::{WithHint as _, advise, fault};
use ssh2::{Agent, ErrorCode, PublicKey, Session};

use super::identity::{CertificateFile, Identity, Keys, seconds_since_1970};
use super::login_key::{KeySource, LoginKey};
use crate::model::certificate::{Certificate, SUFFIX};
use crate::model::key_file::is_encrypted;
use crate::model::known_hosts::kind_of;
use crate::model::route::{AgentSocket, Route};

/// libssh2's error if the server rejects the key (`LIBSSH2_ERROR_AUTHENTICATION_FAILED`).
const NOT_WANTED: i32 = -18;
/// libssh2's error if the server accepts the key but rejects its signature or requires a second factor, and
/// also if there was no response (`LIBSSH2_ERROR_PUBLICKEY_UNVERIFIED`).
const UNVERIFIED: i32 = -19;
/// libssh2's errors if the connection was lost (`LIBSSH2_ERROR_SOCKET_SEND`, `_SOCKET_DISCONNECT`, `_SOCKET_RECV`).
const GONE: [i32; 3] = [-7, -13, -43];
/// libssh2's error after a timeout (`LIBSSH2_ERROR_TIMEOUT`).
const TIMED_OUT: i32 = -9;
/// sshd's name for public key authentication.
const BY_KEY: &str = "publickey";
/// Command that shows sshd's authentication settings.
const SETTINGS: &str = "`sshd -T -C user=USER | grep -iE 'pubkeyauth|authenticationmethods'`";

/// Logs in, and returns the accepted key unless the machine needs none. `is_jump` is true if the machine is a jump host.
///
/// Like `ssh`, this tries keys until the machine closes the connection, because only sshd knows its `MaxAuthTries`.
///
/// # Errors
/// If no key is accepted; lists the keys that were tried.
pub(super) fn log_in(
    session: &Session,
    route: &Route,
    keys: &Keys,
    is_jump: bool,
) -> anyhow::Result<Option<LoginKey>> {
    let user = route.user.as_str();
    let methods = match session.auth_methods(user) {
        Ok(methods) => methods.to_owned(),
        // The machine requires no authentication.
        Err(_) if session.authenticated() => return Ok(None),
        Err(error) => {
            return Err(error)
                .context("the machine does not list its login methods")
                .hint("use --timeout to wait longer");
        }
    };
    if !has_key_login(&methods) {
        return Err(fault(
            format!("{user} cannot log in with a key; the machine allows only {methods}"),
            format!(
                "set `PubkeyAuthentication yes` and `AuthenticationMethods {BY_KEY}` in that machine's \
                 /etc/ssh/sshd_config. To see the current values, run {} there",
                SETTINGS.replace("USER", user)
            ),
        ));
    }
    let choice = keys.choose(route, is_jump);
    let mut login = Login {
        session,
        route,
        keys,
        tried: Vec::new(),
        unfit: Vec::new(),
        rejected: Vec::new(),
        ended: false,
    };
    if let Some(key) = login.with_agent(&choice.identities, choice.only)? {
        return Ok(Some(key));
    }
    let mut unusable = None;
    for identity in &choice.identities {
        match login.with_file(identity, choice.named) {
            Ok(Some(key)) => return Ok(Some(key)),
            Ok(None) => {}
            Err(error) if choice.named || login.ended => return Err(error),
            // A default key that cannot be used; another one may work.
            Err(error) => unusable = unusable.or(Some(error)),
        }
    }
    match unusable {
        Some(error) => Err(error),
        None => Err(login.refused(&choice.identities)),
    }
}

fn has_key_login(methods: &str) -> bool {
    methods.split(',').any(|method| method == BY_KEY)
}

/// A login in progress.
struct Login<'a> {
    session: &'a Session,
    route: &'a Route,
    keys: &'a Keys,
    /// The rejected keys.
    tried: Vec<String>,
    /// Keys that cannot be used, with the reason.
    unfit: Vec<String>,
    /// The agent's keys and certificates that the machine does not accept. Their files would waste an attempt.
    rejected: Vec<Vec<u8>>,
    /// Whether trying more keys is pointless: the machine closed the connection, stopped responding or
    /// requires a second factor.
    ended: bool,
}

impl Login<'_> {
    /// Tries the SSH agent's keys; with `only`, just those that belong to these files.
    fn with_agent(&mut self, files: &[Identity], only: bool) -> anyhow::Result<Option<LoginKey>> {
        let mut agent =
            self.session.agent().context("the SSH library cannot initialise its SSH agent client")?;
        let socket = match &self.route.agent {
            AgentSocket::Usual if self.keys.has_agent => None,
            AgentSocket::Usual | AgentSocket::Absent => return Ok(None),
            AgentSocket::Path(path) => {
                agent.set_identity_path(path.as_ref()).context("the path of the SSH agent is invalid")?;
                Some(PathBuf::from(path))
            }
        };
        // The environment may still name an SSH agent that has exited. In that case, continue with the key
        // files.
        if agent.connect().is_err() || agent.list_identities().is_err() {
            return Ok(None);
        }
        let mut identities = agent.identities().context("the SSH agent does not list its keys")?;
        let is_in_files = |blob: &[u8]| files.iter().any(|file| file.has(blob));
        identities.retain(|identity| !only || is_in_files(identity.blob()));
        // As in OpenSSH, try the likeliest keys first, because the server allows only a few attempts.
        identities.sort_by_key(|identity| {
            (!is_in_files(identity.blob()), Certificate::parse(identity.blob()).is_none())
        });
        for identity in identities {
            let mut name = format!("{} (agent)", identity.comment());
            if kind_of(identity.blob()).and_then(|kind| kind.strip_suffix(SUFFIX)) == Some("ssh-rsa") {
                // For RSA certificates, the SSH library requests a SHA-1 signature, which no machine accepts.
                self.unfit.push(format!("{name}: RSA certificates work only with the key's file"));
                continue;
            }
            name += &self.doubt(identity.blob());
            match self.offer(&agent, &identity) {
                Ok(()) => return Ok(Some(LoginKey::in_agent(socket, &identity))),
                Err(error) if self.was_refused(&error, name)? => {
                    // After another error, such as a denied approval, the key's file may still work.
                    if error.code() == ErrorCode::Session(NOT_WANTED) {
                        self.rejected.push(identity.blob().to_vec());
                    }
                }
                Err(error) => {
                    return Err(error)
                        .with_context(|| format!("the SSH agent cannot log in with {}", identity.comment()))
                        .hint("`ssh-add -l` lists its keys; choose one with --identity");
                }
            }
        }
        Ok(None)
    }

    /// Logs in with one of the SSH agent's keys.
    fn offer(&self, agent: &Agent, identity: &PublicKey) -> Result<(), ssh2::Error> {
        match agent.userauth(&self.route.user, identity) {
            // The timeout includes the time in which the agent waits for the user's approval, so the machine may have had
            // no time to respond. A second call resumes the same attempt with a new timeout.
            Err(error) if error.code() == ErrorCode::Session(TIMED_OUT) => {
                agent.userauth(&self.route.user, identity)
            }
            result => result,
        }
    }

    /// Tries the key in a file, first with its certificates. A file that the user did not name may be missing.
    fn with_file(&mut self, identity: &Identity, named: bool) -> anyhow::Result<Option<LoginKey>> {
        let file = identity.path.display();
        let text = match &identity.private {
            Ok(text) => text,
            Err(error) if !named && error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => {
                return Err(fault(
                    format!("cannot read the key {file}: {error}"),
                    "specify a private key file with --identity",
                ));
            }
        };
        let Some(encrypted) = is_encrypted(text) else {
            // A public key file refers to a key that the SSH agent holds.
            if !named && identity.public.is_some() {
                return Ok(None);
            }
            return Err(fault(
                format!("{file} is not a private key"),
                "pass the private key (the file without .pub) to --identity",
            ));
        };
        if identity.public.as_deref().and_then(kind_of).is_some_and(|kind| kind.starts_with("sk-")) {
            return Err(fault(
                format!("{file} belongs to a security token, which can only be used through an SSH agent"),
                format!("add the key to an SSH agent: `ssh-add {file}`"),
            ));
        }
        for certificate in identity.certificates.iter().map(Some).chain([None]) {
            let offered = certificate.map(|certificate| &certificate.blob).or(identity.public.as_ref());
            if offered.is_some_and(|blob| self.rejected.contains(blob)) {
                continue;
            }
            let passphrase = if encrypted { Some(self.keys.passphrase_of(&identity.path)?) } else { None };
            if self.with_text(identity, certificate, text, passphrase.as_deref())? {
                let source = KeySource::File(identity.path.clone());
                return Ok(Some(LoginKey { source, is_certified: certificate.is_some() }));
            }
        }
        Ok(None)
    }

    /// Tries a private key, alone or with a certificate.
    fn with_text(
        &mut self,
        identity: &Identity,
        certificate: Option<&CertificateFile>,
        text: &str,
        passphrase: Option<&str>,
    ) -> anyhow::Result<bool> {
        let file = identity.path.display();
        let public = certificate.map(|certificate| certificate.text.as_str());
        let Err(error) = self.session.userauth_pubkey_memory(&self.route.user, public, text, passphrase)
        else {
            return Ok(true);
        };
        let name = certificate.map_or_else(
            || file.to_string(),
            |certificate| certificate.path.display().to_string() + &self.doubt(&certificate.blob),
        );
        if self.was_refused(&error, name)? {
            return Ok(false);
        }
        let error = anyhow::Error::from(error);
        Err(if passphrase.is_some() {
            advise(
                error.context(format!("wrong passphrase for {file}")),
                "try again, or add the key to an SSH agent with ssh-add",
            )
        } else {
            advise(error.context(format!("cannot log in with {file}")), "choose another key with --identity")
        })
    }

    /// Returns, in parentheses, a likely reason for the machine to reject this certificate.
    fn doubt(&self, blob: &[u8]) -> String {
        let certificate = Certificate::parse(blob);
        let doubt = certificate.and_then(|it| it.unfit_for_user(&self.route.user, seconds_since_1970()));
        doubt.map_or_else(String::new, |doubt| format!(" ({doubt})"))
    }

    /// Whether the machine rejected the key `name`, which is then recorded. `false` means that the key was
    /// never sent.
    ///
    /// # Errors
    /// If the machine has stopped responding, in which case nothing is known about the key.
    fn was_refused(&mut self, error: &ssh2::Error, name: String) -> anyhow::Result<bool> {
        let ErrorCode::Session(code) = error.code() else { return Ok(false) };
        let end = match code {
            NOT_WANTED => None,
            UNVERIFIED => match self.session.auth_methods(&self.route.user) {
                // After partial authentication, the server lists the further methods that it requires.
                Ok(methods) if !has_key_login(methods) => return Err(self.second_factor(&name, methods)),
                // The machine still responds, so it must have rejected the signature.
                Ok(_) => {
                    self.tried.push(format!("{name}: key accepted, but signature rejected"));
                    return Ok(true);
                }
                Err(error) => Some(error.code()),
            },
            code if code == TIMED_OUT || GONE.contains(&code) => Some(error.code()),
            _ => return Ok(false),
        };
        self.tried.push(name);
        end.map_or(Ok(true), |code| Err(self.end(code == ErrorCode::Session(TIMED_OUT))))
    }

    /// Returns the error for a machine that closed the connection or stopped responding while a key was being
    /// tried.
    fn end(&mut self, is_silent: bool) -> anyhow::Error {
        self.ended = true;
        let (count, tried) = (self.tried.len(), self.tried.join(", "));
        let keys = if count == 1 { "key" } else { "keys" };
        if is_silent {
            return fault(
                format!("the machine stopped responding after {count} {keys}: {tried}"),
                "use --timeout to wait longer",
            );
        }
        fault(
            format!("the machine closed the connection after {count} {keys}: {tried}"),
            "sshd disconnects after too many keys (`MaxAuthTries`) or too long a wait (`LoginGraceTime`). Choose the \
             key with --identity, or remove others from the SSH agent with `ssh-add -d`",
        )
    }

    /// The error for a machine that accepted a key but requires a second factor.
    fn second_factor(&mut self, name: &str, methods: &str) -> anyhow::Error {
        self.ended = true;
        let user = &self.route.user;
        fault(
            format!(
                "the machine accepts {name} for {user}, but requires a second factor ({methods}), which `fleet` \
                 cannot provide"
            ),
            format!(
                "use --ssh-user to log in as a user who needs only a key. Alternatively, append the lines `Match User \
                 {user}` and `AuthenticationMethods {BY_KEY}` to that machine's /etc/ssh/sshd_config"
            ),
        )
    }

    /// The error if no key was accepted.
    fn refused(&self, files: &[Identity]) -> anyhow::Error {
        let (user, host, port) = (quote(&self.route.user), quote(&self.route.host), self.route.port);
        let unfit: String = self.unfit.iter().map(|unfit| format!("; {unfit}")).collect();
        if self.tried.is_empty() {
            let files: Vec<String> = files.iter().map(|file| file.path.display().to_string()).collect();
            return fault(
                format!(
                    "there is no key to log in with: the SSH agent has none, and none of these files is a key: {}{unfit}",
                    files.join(", ")
                ),
                format!(
                    "create one with `ssh-keygen -t ed25519`, then `ssh-copy-id -p {port} {user}@{host}`"
                ),
            );
        }
        let tried = self.tried.join(", ");
        fault(
            format!("the machine accepts none of these keys for {user}: {tried}{unfit}"),
            format!(
                "check the user (--ssh-user), or add your key there with `ssh-copy-id -p {port} {user}@{host}`"
            ),
        )
    }
}
