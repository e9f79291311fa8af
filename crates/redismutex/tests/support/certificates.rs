//! Certificates for servers with TLS.

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use redismutex_testkit::random_key;

/// An authority's certificate, and a server's certificate and key for the host `name`.
pub(crate) fn certificates(name: &str) -> (String, String, String) {
    let mut authority = CertificateParams::new(Vec::new()).unwrap();
    // OpenSSL takes a certificate for self-signed if it has the name of its issuer.
    authority.distinguished_name.push(DnType::CommonName, random_key());
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority_key = KeyPair::generate().unwrap();
    let root = authority.self_signed(&authority_key).unwrap();
    let key = KeyPair::generate().unwrap();
    let issuer = Issuer::new(authority, authority_key);
    let server = CertificateParams::new(vec![name.into()]).unwrap();
    (root.pem(), server.signed_by(&key, &issuer).unwrap().pem(), key.serialize_pem())
}
