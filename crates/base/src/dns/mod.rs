//! DNS names, records and answers, and their wire format.

mod answer;
mod name;
mod record;
pub mod wire;

pub use self::answer::{Answer, Rcode, RecursorQuery};
pub use self::name::{Name, NameError};
pub use self::record::{Record, RecordData, RecordType, Soa};
