//! The content of a DNS response: its response code and its sections.

use std::fmt;

use super::name::Name;
use super::record::Record;

/// Response code (RFC 1035 §4.1.1).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rcode {
    /// Success, even if there is no record of the requested type.
    NoError = 0,
    /// The question could not be parsed.
    FormErr = 1,
    /// The server failed.
    ServFail = 2,
    /// The name does not exist.
    NxDomain = 3,
    /// This kind of request is not supported.
    NotImp = 4,
    /// The name is outside our zones, or the client is not allowed to query it.
    Refused = 5,
}

impl fmt::Display for Rcode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoError => "NOERROR",
            Self::FormErr => "FORMERR",
            Self::ServFail => "SERVFAIL",
            Self::NxDomain => "NXDOMAIN",
            Self::NotImp => "NOTIMP",
            Self::Refused => "REFUSED",
        })
    }
}

/// The part of an answer that a recursor has to provide.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecursorQuery {
    /// Nothing: the answer is complete.
    Nothing,
    /// The whole answer. If there is no recursor, the local answer is sent instead.
    Question,
    /// The records of this name, which a CNAME in the answer points to.
    Name(Name),
}

/// An answer, before it gets its message ID and is truncated to size.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    pub rcode: Rcode,
    /// Whether we are authoritative for the name.
    pub authoritative: bool,
    /// The TC flag: records were omitted, and the client should retry over TCP.
    pub truncated: bool,
    pub answers: Vec<Record>,
    pub authority: Vec<Record>,
    /// The additional section, such as the addresses of names in the answer.
    pub additional: Vec<Record>,
    /// The part that a recursor has to provide.
    pub outside: RecursorQuery,
}

impl Answer {
    /// An answer without records.
    pub fn empty(rcode: Rcode) -> Self {
        Self {
            rcode,
            authoritative: true,
            truncated: false,
            answers: Vec::new(),
            authority: Vec::new(),
            additional: Vec::new(),
            outside: RecursorQuery::Nothing,
        }
    }
}
