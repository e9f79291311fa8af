//! The response to a request that did not get its lock, or lost it.

use http::{HeaderValue, Response, StatusCode, header::RETRY_AFTER};
use redismutex::Error;
use std::sync::Arc;
use std::time::Duration;

/// The settings of that response.
#[derive(Clone, Copy)]
pub(crate) struct Refusal {
    pub(crate) busy_status: StatusCode,
    pub(crate) retry_after: Duration,
}

impl Refusal {
    pub(crate) const DEFAULT: Self =
        Self { busy_status: StatusCode::CONFLICT, retry_after: Duration::from_secs(1) };

    pub(crate) fn response<B: Default>(self, error: Error) -> Response<B> {
        let at_least = |left: Option<Duration>| self.retry_after.max(left.unwrap_or_default());
        let (status, retry_after) = match error {
            Error::BlockTimeExceeded { free_in, .. } => (self.busy_status, Some(at_least(free_in))),
            Error::Unavailable { .. } => {
                (StatusCode::SERVICE_UNAVAILABLE, Some(at_least(error.retry_after())))
            }
            // If the lock was lost, the request may be half done, so the response invites no retry.
            _ => (StatusCode::INTERNAL_SERVER_ERROR, None),
        };
        let mut response = Response::new(B::default());
        *response.status_mut() = status;
        if let Some(time) = retry_after {
            let seconds = time.as_secs().saturating_add(u64::from(time.subsec_nanos() > 0));
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
        }
        response.extensions_mut().insert(Arc::new(error));
        response
    }
}
