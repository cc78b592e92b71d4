//! Maps errors to HTTP status codes (`spec/http-api.md` 1.3).

use hyper::StatusCode;
use tribune_types::{Error, ErrorKind};

/// Returns the status code for an error.
pub fn status(error: &Error) -> StatusCode {
    match error.kind {
        Some(ErrorKind::PermissionDenied | ErrorKind::UnknownToken | ErrorKind::AclNotFound) => StatusCode::FORBIDDEN,
        Some(ErrorKind::ServerBusy | ErrorKind::Overloaded) => StatusCode::TOO_MANY_REQUESTS,
        Some(ErrorKind::LeaderBusy | ErrorKind::Unavailable) => StatusCode::SERVICE_UNAVAILABLE,
        Some(ErrorKind::BadRequest) => StatusCode::BAD_REQUEST,
        _ => error.status.and_then(|code| StatusCode::from_u16(code).ok()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_comes_from_kind_then_explicit_status_then_500() {
        let cases = [
            (Error::from_message("rpc error making call: Permission denied: token"), 403),
            (Error::unknown_token(), 403),
            (Error::acl_not_found("token does not exist"), 403),
            (Error::from_message("rpc error making call: Rate limit reached, try again later"), 429),
            (Error::server_busy(), 429),
            (Error::leader_busy(), 503),
            (Error::not_found("unknown service ID: x"), 404),
            (Error::bad_request("Permission denied"), 400),
            (Error::from_message("rpc error making call: Request cannot be stored: nested deeper than 128"), 400),
            (Error::from_message("rpc error making call: invalid session \"Permission denied\""), 500),
            (Error::no_leader(), 500),
        ];
        for (error, expected) in cases {
            assert_eq!(status(&error).as_u16(), expected, "{error}");
        }
    }
}
