//! A refusal in the TLS handshake, which is no outage of the server.

/// The error inside an `io::Error` if either side has rejected the other in the TLS handshake.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
#[cfg_attr(
    not(feature = "tls-rustls-no-provider"),
    allow(dead_code, reason = "only TLS creates it")
)]
pub(crate) struct TlsRejection {
    pub(crate) message: String,
    /// Whether it is over a certificate that another TLS library may accept.
    pub(crate) is_about_certificate: bool,
}
