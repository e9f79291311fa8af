// `crates/documents` runs the README's examples, against a private server.
#![cfg_attr(not(doctest), doc = include_str!("../README.md"))]
#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(feature = "axum")]
mod extract;
mod layer;

#[cfg(feature = "axum")]
pub use extract::{LockKey, Locked};
pub use layer::{MutexLayer, MutexService};

use http::{HeaderValue, Response, StatusCode, header::RETRY_AFTER};
use redismutex::Error;
use std::sync::Arc;
use std::time::Duration;

const DEFAULT_RETRY_AFTER: Duration = Duration::from_secs(1);

/// The response to a request that did not get its lock, or lost it.
fn refusal<B: Default>(error: Error, retry_after: Duration) -> Response<B> {
    let status = match error {
        Error::BlockTimeExceeded { .. } => StatusCode::CONFLICT,
        Error::Unavailable { .. } => StatusCode::SERVICE_UNAVAILABLE,
        // If the lock was lost, the request may be half done, so the response invites no retry.
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    let mut response = Response::new(B::default());
    *response.status_mut() = status;
    if status != StatusCode::INTERNAL_SERVER_ERROR {
        let retry_after = retry_after.max(error.retry_after().unwrap_or_default());
        let seconds =
            retry_after.as_secs().saturating_add(u64::from(retry_after.subsec_nanos() > 0));
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
    }
    response.extensions_mut().insert(Arc::new(error));
    response
}
