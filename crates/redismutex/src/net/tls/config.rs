//! The rustls configuration for a connection's settings. The files that they name are read anew
//! for each connection.

use super::verify::Verifier;
use crate::net::config::pem::Pem;
use crate::net::config::text_file::describe_file;
use crate::net::config::{ClientCertificate, TlsSettings, Verification};
use crate::sys::process::OwnerProcess;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::ServerName;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};
use std::path::PathBuf;
use std::sync::{Arc, RwLock};
use std::time::{Duration, Instant};

/// Validates the settings without connecting, so that the builder reports a wrong file at once.
pub(crate) fn check(settings: &TlsSettings) -> Result<(), String> {
    config(settings).map(drop)
}

pub(super) fn config(settings: &TlsSettings) -> Result<ClientConfig, String> {
    let provider = provider()?;
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier(settings, &provider)?));
    let Some(identity) = &settings.client else { return Ok(builder.with_no_client_auth()) };
    let certified = SingleCertAndKey::from(certified_key(identity, &provider)?);
    Ok(builder.with_client_cert_resolver(Arc::new(certified)))
}

/// The process's provider, or else ring. Installs none, because that is the application's choice.
fn provider() -> Result<Arc<CryptoProvider>, String> {
    match CryptoProvider::get_default() {
        Some(installed) => Ok(installed.clone()),
        #[cfg(feature = "tls-rustls")]
        #[allow(deprecated, reason = "ring is not post-quantum, but this feature promises ring")]
        None => Ok(Arc::new(rustls::crypto::ring::default_provider())),
        #[cfg(not(feature = "tls-rustls"))]
        None => Err("rustls has no crypto provider: first call \
                     rustls::crypto::aws_lc_rs::default_provider().install_default(), or turn on \
                     the feature tls-rustls, which brings ring"
            .into()),
    }
}

fn certified_key(
    identity: &ClientCertificate,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, String> {
    let ClientCertificate { chain, key } = identity;
    let certificates = chain.certificates()?;
    let signer = provider.key_provider.load_private_key(key.private_key()?).map_err(|_| {
        key.error("the key is damaged, or not RSA (2048 to 4096 bits), P-256, P-384 or Ed25519")
    })?;
    // Search the certificate for the public key, because `CertifiedKey::keys_match` refuses X.509
    // v1 certificates, which servers accept.
    let contains = |public: &[u8]| certificates[0].windows(public.len()).any(|it| it == public);
    if signer.public_key().is_some_and(|public| !contains(&public)) {
        return Err(
            key.error(format!("it does not match the first certificate of {}", chain.name()))
        );
    }
    Ok(CertifiedKey::new(certificates, signer))
}

fn verifier(settings: &TlsSettings, provider: &CryptoProvider) -> Result<Verifier, String> {
    // Read even if verification is off, so that a wrong file is reported.
    let trusted = settings.roots.as_ref().map(Pem::certificates).transpose()?.unwrap_or_default();
    let mut roots = Arc::new(RootCertStore::empty());
    if let Some(pem) = &settings.roots {
        for certificate in &trusted {
            let added = Arc::make_mut(&mut roots).add(certificate.clone());
            added.map_err(|_| pem.error("a certificate is damaged"))?;
        }
    } else if settings.checks != Verification::Nothing {
        roots = SYSTEM_ROOTS.get(Instant::now(), ROOT_VARIABLES.map(variable))?;
    }
    let names = settings.names.iter().filter_map(|name| ServerName::try_from(name.clone()).ok());
    let algorithms = provider.signature_verification_algorithms;
    Ok(Verifier { checks: settings.checks, roots, trusted, names: names.collect(), algorithms })
}

/// How long the system's authorities are reused, and so how late a change to them is noticed.
const ROOTS_LIFETIME: Duration = Duration::from_secs(5);
static SYSTEM_ROOTS: RootsCache = RootsCache::new(cfg!(target_os = "macos"));

/// The last result of [`system_roots`], which reads hundreds of files.
struct RootsCache {
    /// Never waited for, because a forked child may find it locked forever.
    last: RwLock<Option<CachedRoots>>,
    /// Whether the system's authorities come from Apple's Security framework, which can crash a
    /// forked child. Such a child keeps the authorities that its parent has loaded.
    has_keychain: bool,
}

struct CachedRoots {
    roots: Arc<RootCertStore>,
    until: Instant,
    /// The values of [`ROOT_VARIABLES`].
    paths: [Option<PathBuf>; 2],
    loaded_by: OwnerProcess,
}

impl RootsCache {
    const fn new(has_keychain: bool) -> Self {
        Self { last: RwLock::new(None), has_keychain }
    }

    fn get(&self, now: Instant, paths: [Option<PathBuf>; 2]) -> Result<Arc<RootCertStore>, String> {
        let reads_keychain = self.has_keychain && paths == [None, None];
        if let Ok(Some(last)) = self.last.try_read().as_deref()
            && last.paths == paths
            && (now < last.until || (reads_keychain && !last.loaded_by.is_here()))
        {
            return Ok(last.roots.clone());
        }
        let roots = Arc::new(system_roots()?);
        if let Ok(mut last) = self.last.try_write() {
            let until = now + ROOTS_LIFETIME;
            let loaded_by = OwnerProcess::here();
            *last = Some(CachedRoots { roots: roots.clone(), until, paths, loaded_by });
        }
        Ok(roots)
    }
}

const ROOT_VARIABLES: [&str; 2] = ["SSL_CERT_FILE", "SSL_CERT_DIR"];
const NO_CERTIFICATE: &str = "no certificate can be read";

fn variable(name: &str) -> Option<PathBuf> {
    std::env::var_os(name).filter(|it| !it.is_empty()).map(PathBuf::from)
}

/// The authorities in `SSL_CERT_FILE` and `SSL_CERT_DIR`, or else the system's. If there are none,
/// as in a bare container, the bundled public ones.
fn system_roots() -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    let [file, folders] = ROOT_VARIABLES.map(variable);
    if file.is_none() && folders.is_none() {
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    }
    let mut failure = None;
    if let Some(path) = file {
        let pem = Pem::file("SSL_CERT_FILE", path);
        let read = pem.certificates();
        failure = Some(read.clone().err().unwrap_or_else(|| pem.error(NO_CERTIFICATE)));
        roots.add_parsable_certificates(read.unwrap_or_default());
    }
    if let Some(folders) = folders {
        let entries = std::env::split_paths(&folders).flat_map(std::fs::read_dir).flatten();
        let files = entries.flatten().map(|entry| entry.path()).filter(|path| path.is_file());
        let read = files.flat_map(|path| Pem::file("SSL_CERT_DIR", path).certificates());
        roots.add_parsable_certificates(read.flatten());
        failure.get_or_insert_with(|| {
            format!("{}: {NO_CERTIFICATE}", describe_file("SSL_CERT_DIR", &folders))
        });
    }
    if !roots.is_empty() {
        return Ok(roots);
    }
    if let Some(failure) = failure {
        return Err(failure);
    }
    roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
    Ok(roots)
}

#[cfg(all(test, feature = "tls-rustls"))]
mod tests;
