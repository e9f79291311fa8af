//! A refusal in the TLS handshake, which is no outage of the server.

/// The error inside an `io::Error` if either side has rejected the other in the TLS handshake.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
#[cfg_attr(
    not(feature = "tls-rustls-no-provider"),
    allow(dead_code, reason = "only TLS creates it")
)]
pub(crate) struct TlsRejection(pub(crate) String);
