//! Initialises OpenSSL, which health checks and libssh2 use.

/// From OpenSSL's `crypto.h`; openssl-sys does not declare it.
const OPENSSL_INIT_NO_LOAD_CONFIG: u64 = 0x80;

/// Keeps the static binary from reading the machine's `openssl.cnf`. That file can name providers, which are
/// shared libraries, and loading one crashes a binary that links glibc statically. Call this before the first
/// use of OpenSSL or libssh2, because OpenSSL decides only once whether to read the file.
#[expect(unsafe_code, reason = "no safe wrapper has this option")]
pub fn init() -> anyhow::Result<()> {
    // This is checked at run time, because the crates of the tests' static binary are compiled without `crt-static`.
    // SAFETY: The function only reads the auxiliary vector, and accepts any key.
    let has_dynamic_linker = unsafe { nix::libc::getauxval(nix::libc::AT_BASE) } != 0;
    if !has_dynamic_linker {
        // Without NO_ATEXIT, OpenSSL would free its state at exit while the thread of a jump host still uses it.
        let options = OPENSSL_INIT_NO_LOAD_CONFIG | openssl_sys::OPENSSL_INIT_NO_ATEXIT;
        // SAFETY: OpenSSL allows a null pointer for the settings, and repeated calls from any thread.
        let status = unsafe { openssl_sys::OPENSSL_init_ssl(options, std::ptr::null()) };
        anyhow::ensure!(status == 1, "cannot initialise OpenSSL");
    }
    Ok(())
}
