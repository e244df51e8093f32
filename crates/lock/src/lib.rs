//! Runs a command while holding a distributed lock or semaphore, as `consul lock` does.
//!
//! Keys, flags and values match those of Consul's clients, so both can contend for the same lock.
//!
//! | module | job |
//! |---|---|
//! | `run` | Acquires the lock, runs the command, and stops the command if the lock is lost. |
//! | `contender` | Implements the lock and semaphore protocols, and computes the fencing token. |
//! | `session` | Creates and renews the session. `corediscover exec` uses it too. |
//! | `keys` | Reads and writes KV entries, with retries. |
//! | `child` | Ties the command's lifetime to this process, through the hidden flags `lock --end-with-parent` and `lock --guard`. |

mod child;
mod contender;
mod keys;
mod run;
mod session;

pub use self::child::{become_command, ending_with_us};
pub use self::keys::Keys;
pub use self::run::{LockError, LockOptions, run};
pub use self::session::Session;
