//! Finds the key that signed a unit.

use corediscover_base::ssh_signature::{verify, verify_security_key};
use corediscover_catalog::schedule::signer::NAMESPACE;
use ssh_key::SshSig;
use ssh_key::encoding::Encode as _;

/// Verifies the output of `ssh-keygen -Y sign` for a unit (OpenSSH's PROTOCOL.sshsig), and returns the signer's key.
pub fn signer_of(armored: &str, message: &str) -> Option<Vec<u8>> {
    let found = SshSig::from_pem(armored).ok().filter(|found| found.namespace() == NAMESPACE)?;
    let signed = SshSig::signed_data(NAMESPACE, found.hash_alg(), message.as_bytes()).ok()?;
    let (key, signature) = (found.public_key(), found.signature());
    let is_valid =
        verify(key, signature, &signed).or_else(|| verify_security_key(key, signature, &signed))?;
    key.encode_vec().ok().filter(|_| is_valid)
}
