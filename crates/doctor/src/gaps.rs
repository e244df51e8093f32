//! Classifies the errors that keep `doctor` and `status` from collecting a fact.

use std::io::ErrorKind;

use corediscover_client::ClientError;
use corediscover_host::hint::causes;
use corediscover_host::program::{CannotStart, TimedOut};

use crate::model::coverage::{Gap, Reason};

pub(crate) fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Classifies the failure of a request to the agent.
pub fn reason_of(error: &ClientError) -> Reason {
    match error {
        // The agent also returns 403 if it cannot reach a server to resolve the token.
        ClientError::Status { body, .. }
            if body.contains("no server answers") || body.contains("leader") && !error.is_forbidden() =>
        {
            Reason::NoLeader
        }
        ClientError::Status { code: 403, .. } => Reason::Token,
        ClientError::Status { code: 404, .. } => Reason::OldRelease,
        ClientError::Status { code: 503, .. } => Reason::NoLeader,
        _ if error.is_about_tls() => Reason::Tls,
        _ if error.is_unreachable() => Reason::AgentDown,
        _ => Reason::Failure,
    }
}

/// Converts any error to a gap.
pub(crate) fn gap(error: impl Into<anyhow::Error>) -> Gap {
    let error: anyhow::Error = error.into();
    let detail = causes(&error);
    let reason = match (error.downcast_ref(), error.downcast_ref().map(std::io::Error::kind)) {
        (Some(error), _) => reason_of(error),
        (_, Some(ErrorKind::PermissionDenied)) if !is_root() => Reason::Root,
        (_, Some(ErrorKind::NotFound)) if error.is::<CannotStart>() => Reason::MissingTool,
        _ if error.is::<tokio::time::error::Elapsed>() || error.is::<TimedOut>() => Reason::Timeout,
        _ => Reason::Failure,
    };
    reason.gap(detail)
}

/// The reason for a file that could not be read, if only the error message is known.
pub(crate) fn unreadable() -> Reason {
    if is_root() { Reason::Failure } else { Reason::Root }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use corediscover_host::program;

    use super::{ClientError, Reason, gap};

    #[tokio::test]
    async fn failures_of_programs_are_classified_by_type_and_not_by_their_output() {
        const LONG: Duration = Duration::from_mins(1);
        let missing = program::run("/no/such/program", &[], LONG).await.unwrap_err();
        assert_eq!(gap(missing.context("cannot inspect")).reason, Reason::MissingTool);
        let failed = program::run("sh", &["-c", "echo no response within 1s >&2; exit 1"], LONG).await;
        assert_eq!(gap(failed.unwrap_err()).reason, Reason::Failure);
        let hung = program::within("a sleep", Duration::from_millis(1), || {
            std::thread::park_timeout(LONG);
            Ok(())
        });
        assert_eq!(gap(hung.await.unwrap_err()).reason, Reason::Timeout);
    }

    #[test]
    fn only_token_errors_suggest_a_token() {
        for (code, body, reason) in [
            (403, "Permission denied: anonymous token lacks permission 'agent:read'", Reason::Token),
            (403, "ACL not found", Reason::Token),
            (
                403,
                "Permission denied: no server answers, and this agent does not know the token",
                Reason::NoLeader,
            ),
            (500, "No cluster leader", Reason::NoLeader),
        ] {
            assert_eq!(gap(ClientError::Status { code, body: body.to_owned() }).reason, reason, "{body}");
        }
    }
}
