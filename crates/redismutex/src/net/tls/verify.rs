//! Verification of a server's certificate, and explanations of why it failed.

use crate::net::config::Verification;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::sync::Arc;

/// Checks a server's certificate as strictly as `checks` demands.
#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) checks: Verification,
    pub(super) roots: Arc<RootCertStore>,
    /// The certificates that the user gave as authorities. A server may present one as its own.
    pub(super) trusted: Vec<CertificateDer<'static>>,
    /// Names that are accepted besides the host that was dialed.
    pub(super) names: Vec<ServerName<'static>>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.checks == Verification::Nothing {
            return Ok(ServerCertVerified::assertion());
        }
        let parsed = ParsedCertificate::try_from(certificate)?;
        let all = self.algorithms.all;
        match verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, chain, now, all) {
            // Accept a trusted self-signed certificate, although `openssl req -x509` marks it as an
            // authority. webpki checks the dates before it returns this error.
            Err(Error::InvalidCertificate(error))
                if webpki_error(&error) == Some(&webpki::Error::CaUsedAsEndEntity)
                    && self.trusted.iter().any(|it| it == certificate) => {}
            verified => verified?,
        }
        let is_named = |name| verify_server_name(&parsed, name).is_ok();
        if self.checks == Verification::All && !self.names.iter().any(is_named) {
            verify_server_name(&parsed, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signature(|| verify_tls12_signature(message, certificate, signed, &self.algorithms))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signature(|| verify_tls13_signature(message, certificate, signed, &self.algorithms))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl Verifier {
    /// Skips `verify` if verification is off. The signature would prove nothing then, and checking
    /// it would refuse certificates that webpki cannot parse.
    fn signature(
        &self,
        verify: impl FnOnce() -> Result<HandshakeSignatureValid, Error>,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.checks {
            Verification::Nothing => Ok(HandshakeSignatureValid::assertion()),
            Verification::All | Verification::AuthorityOnly => verify(),
        }
    }
}

fn webpki_error(error: &CertificateError) -> Option<&webpki::Error> {
    match error {
        CertificateError::Other(other) => other.0.downcast_ref(),
        _ => None,
    }
}

/// The likely cause of a failed handshake, and the remedy.
pub(super) fn remedy(error: &Error) -> Option<&'static str> {
    use rustls::AlertDescription::{BadCertificate, CertificateRequired, UnknownCA};
    Some(match error {
        Error::InvalidCertificate(error) => match (error, webpki_error(error)) {
            (CertificateError::UnknownIssuer, _) => {
                "is it signed by a private authority? name its certificate: ssl_ca_certs=FILE in \
                 the URL, --ca-file or tls_roots"
            }
            (
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
                _,
            ) => {
                "only subjectAltName counts, not the common name; ssl_server_name=NAME in the URL \
                 accepts another name, ssl_check_hostname=false any"
            }
            (_, Some(webpki::Error::UnsupportedCertVersion)) => {
                "the server's certificate is of X.509 version 1, which cannot be verified: issue \
                 it again with a subjectAltName, or turn the check off with ssl_cert_reqs=none"
            }
            (_, Some(webpki::Error::CaUsedAsEndEntity)) => {
                "the server's certificate is self-signed or an authority's: to trust it, name that \
                 very certificate: ssl_ca_certs=FILE in the URL, --ca-file or tls_roots"
            }
            _ => return None,
        },
        Error::AlertReceived(CertificateRequired | BadCertificate | UnknownCA) => {
            "the server wants a client certificate that it trusts: ssl_certfile and ssl_keyfile in \
             the URL, --cert-file and --key-file, or tls_client"
        }
        Error::InvalidMessage(_) => "does this port speak TLS? if not, write redis://",
        _ => return None,
    })
}
