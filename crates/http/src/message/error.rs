//! Request errors, with their status codes and Consul's messages.

use std::fmt;

use corediscover_agent_core::acl::Denied;
use corediscover_agent_core::federation::Failure;
use corediscover_agent_core::handle::{
    LocalChangeError, LocalError, NoLeader, NoSuchMember, ProposeError, ReadError,
};
use corediscover_catalog::acl::jwt::LoginError;
use corediscover_catalog::api::ApiError;
use corediscover_catalog::api::filter::{self, FilterError};
use corediscover_catalog::encoding::fields::DecodeError;
use corediscover_catalog::limits::LimitError;
use corediscover_catalog::network::NetworkError;
use corediscover_catalog::state::CatalogError;
use hyper::StatusCode;

use super::response::ApiResponse;

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HttpError {
    /// An invalid body.
    #[error(transparent)]
    Api(#[from] ApiError),
    /// Rejected by the agent's local state.
    #[error(transparent)]
    Local(#[from] LocalError),
    /// A write was rejected, or its outcome is unknown.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The read needs a leader.
    #[error(transparent)]
    NoLeader(#[from] NoLeader),
    /// `force-leave` of an unknown member.
    #[error(transparent)]
    NoSuchMember(#[from] NoSuchMember),
    /// An invalid `?filter=`.
    #[error("Failed to create boolean expression evaluator: {0}")]
    Filter(FilterError),
    /// 400 for a `?filter=` that exceeds a limit.
    #[error("Invalid filter: {0}")]
    FilterLimit(#[from] filter::LimitError),
    /// 403 for a request from a web page.
    #[error(transparent)]
    Browser(#[from] BrowserRefusal),
    /// 403 for a body larger than the given size, from a caller whose token allows nothing on this endpoint.
    /// The CLI adds a hint about tokens if the message contains "lacks permission".
    #[error(
        "Permission denied: the request's token lacks permission for this endpoint, so a body of more \
         than {0} bytes is not read. Send a token with the required permission."
    )]
    BodyNotPermitted(usize),
    /// The request must be forwarded to this datacenter, which `Api::respond` does.
    #[error("No path to datacenter")]
    OtherDatacenter(String),
    /// Another datacenter has refused the request with this status and message.
    #[error("{1}")]
    Remote(StatusCode, String),
    /// A request to another datacenter has failed.
    #[error(transparent)]
    Federation(#[from] Failure),
    /// 400 with the given message.
    #[error("{0}")]
    Invalid(String),
    /// 403 with the given message.
    #[error("{0}")]
    Forbidden(&'static str),
    /// 403: the request's token lacks permission.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// A failed login.
    #[error(transparent)]
    Login(#[from] LoginError),
    /// 401 for an ACL endpoint while ACLs are disabled.
    #[error("ACL support disabled")]
    AclDisabled,
    /// 404 with the given message.
    #[error("{0}")]
    NotFound(String),
    /// 409 with the given message.
    #[error("{0}")]
    Conflict(String),
    /// 415 for `?format=prometheus` while Prometheus metrics are disabled.
    #[error("Prometheus is not enabled since its retention time is not positive")]
    NoPrometheus,
    /// 500 with the given message.
    #[error("{0}")]
    Internal(String),
    /// 413 for a body with `Content-Length`.
    #[error("Request body({length} bytes) too large, max size: {limit} bytes. {kind}")]
    BodyTooLarge {
        /// The body's length in bytes.
        length: u64,
        /// The limit in bytes.
        limit: usize,
        kind: LimitKind,
    },
    /// 413 for a body without `Content-Length`.
    #[error("Request body too large, max size: {limit} bytes. {kind}")]
    StreamTooLarge { limit: usize, kind: LimitKind },
    /// 500 for a user event that is too large, as in Consul.
    #[error("user event exceeds configured limit of {0} bytes before encoding")]
    EventTooLarge(usize),
    /// 400 if the request exceeds a limit, 413 if the response would exceed one.
    #[error(transparent)]
    Limit(#[from] LimitError),
    /// 413 for a transaction or snapshot that expands to more than its limit.
    #[error("{0}")]
    ResultTooLarge(String),
    /// 503 for requests that are still blocking when the agent stops.
    #[error("The agent is shutting down")]
    Stopping,
    /// 408; the connection is closed.
    #[error("Request body was not received in time")]
    BodyTooSlow,
    /// 400; the connection broke, or the encoding of the body is invalid.
    #[error("Request body could not be read: {0}")]
    BodyBroken(String),
}

impl From<DecodeError> for HttpError {
    fn from(error: DecodeError) -> Self {
        Self::Api(error.into())
    }
}

impl From<FilterError> for HttpError {
    fn from(error: FilterError) -> Self {
        match error {
            FilterError::Limit(limit) => limit.into(),
            error => Self::Filter(error),
        }
    }
}

impl From<LocalChangeError> for HttpError {
    fn from(error: LocalChangeError) -> Self {
        match error {
            LocalChangeError::Denied(denied) => denied.into(),
            LocalChangeError::Failed(error) => error.into(),
        }
    }
}

impl From<NetworkError> for HttpError {
    fn from(error: NetworkError) -> Self {
        Self::Propose(ProposeError::Rejected(error.into()))
    }
}

impl From<ReadError> for HttpError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::NoLeader(error) => error.into(),
            ReadError::Failed(_) => Self::Internal(error.to_string()),
        }
    }
}

impl From<ApiResponse> for Result<ApiResponse, HttpError> {
    fn from(response: ApiResponse) -> Self {
        Ok(response)
    }
}

impl HttpError {
    pub(crate) fn invalid(text: impl Into<String>) -> Self {
        Self::Invalid(text.into())
    }

    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::Api(ApiError::Decode(_) | ApiError::Invalid(_) | ApiError::InvalidCheck(_))
            | Self::Invalid(_)
            | Self::FilterLimit(_)
            | Self::Limit(LimitError::Request { .. })
            | Self::BodyBroken(_) => StatusCode::BAD_REQUEST,
            Self::Local(
                LocalError::UnknownService(_)
                | LocalError::UnknownCheck(_)
                | LocalError::UnknownServiceOfCheck(_),
            )
            | Self::NotFound(_) => StatusCode::NOT_FOUND,
            Self::Login(LoginError::Busy) | Self::Federation(Failure::Busy) => StatusCode::TOO_MANY_REQUESTS,
            Self::Stopping | Self::Login(LoginError::NoKeys) | Self::Denied(Denied::PolicyUnknown) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Self::Browser(_)
            | Self::Login(_)
            | Self::BodyNotPermitted(_)
            | Self::Forbidden(_)
            | Self::Denied(_) => StatusCode::FORBIDDEN,
            Self::Propose(error) if error.is_over_limit() => StatusCode::BAD_REQUEST,
            Self::Propose(ProposeError::Rejected(CatalogError::Network(error))) => match error {
                NetworkError::UnknownNetwork { .. } => StatusCode::NOT_FOUND,
                NetworkError::DefaultNetwork => StatusCode::BAD_REQUEST,
                _ => StatusCode::CONFLICT,
            },
            Self::Conflict(_) => StatusCode::CONFLICT,
            Self::Remote(status, _) => *status,
            Self::AclDisabled => StatusCode::UNAUTHORIZED,
            Self::NoPrometheus => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::BodyTooLarge { .. }
            | Self::StreamTooLarge { .. }
            | Self::Limit(LimitError::Response { .. })
            | Self::ResultTooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::BodyTooSlow => StatusCode::REQUEST_TIMEOUT,
            Self::Api(ApiError::Server(_) | ApiError::ForeignCheck { .. })
            | Self::Local(LocalError::ScriptsDisabled | LocalError::Persist(_) | LocalError::NotTtl(_))
            | Self::Propose(_)
            | Self::NoLeader(_)
            | Self::NoSuchMember(_)
            | Self::Filter(_)
            | Self::OtherDatacenter(_)
            | Self::Federation(_)
            | Self::EventTooLarge(_)
            | Self::Internal(_) => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    /// Converts the error to a response.
    pub(crate) fn to_response(&self) -> ApiResponse {
        ApiResponse::text(self.status(), self.to_string())
    }
}

/// Part of Consul's error message, which scripts may search for.
const LIMIT_DOCUMENTATION: &str = "https://developer.hashicorp.com/docs/agent/config/config-files";

/// The limit that applies to a body. It is displayed as the last sentence of a 413 response.
#[derive(Debug, Clone, Copy)]
pub(crate) enum LimitKind {
    /// The limit with this configuration key.
    Setting(&'static str),
    General,
    Snapshot,
    Import,
    Event,
    WithoutToken,
    Forwarded,
}

impl fmt::Display for LimitKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subject = match self {
            Self::Setting(key) => return write!(f, "See {LIMIT_DOCUMENTATION}#{key}."),
            Self::General => "requests other than KV writes, transactions and snapshots",
            Self::Snapshot => "snapshots",
            Self::Import => "one request of an import",
            Self::Event => "user events",
            Self::WithoutToken => "endpoints that need no token",
            Self::Forwarded => "a request to another datacenter; send it to an agent in that datacenter",
        };
        write!(f, "This is the fixed limit for {subject}.")
    }
}

/// The reason a browser's request is rejected.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BrowserRefusal {
    /// A write request from a page of the given foreign origin.
    #[error(
        "Cross-origin request refused: a web page from another origin ({0:?}) may not change anything through this API. \
         To allow that page, set Access-Control-Allow-Origin to its origin in http_config.response_headers of the agent's \
         configuration."
    )]
    ForeignPage(String),
    /// A request whose `Host` header has the given untrusted name.
    #[error(
        "Host name refused: a browser reached this loopback address as {0:?}, which may be DNS rebinding. Use localhost or \
         the IP address, or add the name to http_config.allowed_hosts in the agent's configuration."
    )]
    UnknownHost(String),
}
