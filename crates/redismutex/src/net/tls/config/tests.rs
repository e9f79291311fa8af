#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

use super::*;
use crate::net::config::Topology;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConnection, ServerConfig, ServerConnection};

/// An authority that signed the certificate of a server named `name`.
struct Authority {
    root: String,
    server: ServerConfig,
}

impl Authority {
    fn of(name: &str) -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let root = params.self_signed(&key).unwrap().pem();
        let server_key = KeyPair::generate().unwrap();
        let server = CertificateParams::new(vec![name.into()]).unwrap();
        let server = server.signed_by(&server_key, &Issuer::new(params, key)).unwrap();
        let key = PrivateKeyDer::from_pem_slice(server_key.serialize_pem().as_bytes()).unwrap();
        #[allow(deprecated, reason = "the feature tls-rustls brings only ring")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth();
        Self { root, server: config.with_single_cert(vec![server.der().clone()], key).unwrap() }
    }

    /// Shakes hands with a client of these settings that looks for `localhost`.
    fn run(&self, settings: &TlsSettings) -> Result<(), rustls::Error> {
        let name = ServerName::try_from("localhost").unwrap();
        let mut client = ClientConnection::new(Arc::new(config(settings).unwrap()), name)?;
        let mut server = ServerConnection::new(Arc::new(self.server.clone()))?;
        while client.is_handshaking() {
            let mut sent = Vec::new();
            client.write_tls(&mut sent).unwrap();
            server.read_tls(&mut &*sent).unwrap();
            server.process_new_packets()?;
            let mut answer = Vec::new();
            while server.wants_write() {
                server.write_tls(&mut answer).unwrap();
            }
            let mut answer = &*answer;
            while !answer.is_empty() {
                client.read_tls(&mut answer).unwrap();
                client.process_new_packets()?;
            }
        }
        Ok(())
    }
}

fn text(pem: &str) -> Option<Pem> {
    Some(Pem::text("tls_roots", pem))
}

/// A file that is removed with this.
struct File(PathBuf);

impl File {
    fn new(name: &str, text: &str) -> Self {
        let name = format!("redismutex-{name}-{}.pem", std::process::id());
        let file = Self(std::env::temp_dir().join(name));
        file.write(text);
        file
    }

    fn write(&self, text: &str) {
        std::fs::write(&self.0, text).unwrap();
    }
}

impl Drop for File {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

#[test]
fn certificate_is_checked_as_far_as_was_asked() {
    let (ours, strangers) = (Authority::of("localhost"), Authority::of("localhost"));
    let run_blocking = Authority::of("elsewhere.example");
    let run = |server: &Authority, root: &str, checks| {
        server.run(&TlsSettings { roots: text(root), checks, ..Default::default() }).is_ok()
    };
    for (checks, wrong_name, wrong_authority) in [
        (Verification::All, false, false),
        (Verification::AuthorityOnly, true, false),
        (Verification::Nothing, true, true),
    ] {
        assert!(run(&ours, &ours.root, checks), "{checks:?}");
        assert_eq!(run(&run_blocking, &run_blocking.root, checks), wrong_name, "{checks:?}");
        assert_eq!(run(&ours, &strangers.root, checks), wrong_authority, "{checks:?}");
    }
}

#[test]
fn announced_host_is_verified_against_the_names_of_the_url() {
    let node = Authority::of("cluster.example");
    let run = |url: &str| {
        let settings = Topology::parse(url).unwrap().access_mut().tls.take().unwrap();
        node.run(&TlsSettings { roots: text(&node.root), ..settings })
    };
    assert!(run("rediss+cluster://other.example,cluster.example").is_ok());
    assert!(run("rediss+cluster://other.example").is_err());
}

#[test]
fn authority_that_is_commented_out_is_not_trusted() {
    let (old, new) = (Authority::of("localhost"), Authority::of("localhost"));
    let roots = text(&format!("# {}\n{}", old.root.replace('\n', "\n# "), new.root));
    let settings = TlsSettings { roots, ..Default::default() };
    assert!(old.run(&settings).is_err() && new.run(&settings).is_ok());
}

#[test]
fn certificate_files_are_read_anew_at_each_connection() {
    let (old, new) = (Authority::of("localhost"), Authority::of("localhost"));
    let file = File::new("renewed", &old.root);
    let settings = TlsSettings {
        roots: Some(Pem::file("ssl_ca_certs", file.0.clone())),
        ..Default::default()
    };
    assert!(old.run(&settings).is_ok() && new.run(&settings).is_err());
    file.write(&new.root);
    assert!(old.run(&settings).is_err() && new.run(&settings).is_ok());
}

#[test]
fn garbage_in_place_of_certificates_is_refused() {
    let good = Authority::of("localhost").root;
    let (file, missing) = (File::new("garbage", "x"), PathBuf::from("/missing/ca.pem"));
    let broken = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    for checks in [Verification::All, Verification::Nothing] {
        for roots in
            [text("x"), text(""), text(broken), Some(Pem::file("ssl_ca_certs", missing.clone()))]
        {
            assert!(check(&TlsSettings { roots, checks, ..Default::default() }).is_err());
        }
    }
    let garbage = Pem::file("ssl_ca_certs", file.0.clone());
    let why =
        check(&TlsSettings { roots: Some(garbage.clone()), ..Default::default() }).unwrap_err();
    assert!(why.contains(&*file.0.to_string_lossy()), "{why}");
    let client = Some(ClientCertificate { chain: text(&good).expect("some"), key: garbage });
    assert!(check(&TlsSettings { client, ..Default::default() }).unwrap_err().contains("key"));
}

#[test]
fn system_authorities_are_read_once_in_their_lifetime() {
    let (cache, now) = (RootsCache::new(true), Instant::now());
    let get = |now| cache.get(now, [None, None]).unwrap();
    let first = get(now);
    assert!(Arc::ptr_eq(&first, &get(now + ROOTS_LIFETIME / 2)));
    assert!(!Arc::ptr_eq(&first, &get(now + ROOTS_LIFETIME)));
    let _as_after_a_fork = cache.last.write();
    assert_eq!(get(now).len(), first.len());
}

#[test]
fn forked_child_reads_files_again_but_not_the_keychain() {
    let cases = [(true, None, true), (true, Some("ca.pem"), false), (false, None, false)];
    for (has_keychain, file, is_reused) in cases {
        let (cache, now) = (RootsCache::new(has_keychain), Instant::now());
        let get = |now| cache.get(now, [file.map(PathBuf::from), None]).unwrap();
        let inherited = get(now);
        cache.last.write().unwrap().as_mut().unwrap().loaded_by = OwnerProcess::parent();
        let _another_connection = cache.last.read();
        assert_eq!(Arc::ptr_eq(&inherited, &get(now + ROOTS_LIFETIME)), is_reused);
    }
}

#[test]
fn system_authorities_are_those_of_ssl_cert_file() {
    const CHILD: &str = "REDISMUTEX_TEST_ROOTS";
    if let Ok(count) = std::env::var(CHILD) {
        let found = system_roots().map_or(0, |roots| roots.len());
        assert_eq!(found.to_string(), count);
        return;
    }
    assert!(!system_roots().unwrap().is_empty(), "there are public ones at least");
    let root = Authority::of("localhost").root;
    let file = File::new("system", &root);
    let folder = tempfile::tempdir().unwrap();
    let with_mark = format!("\u{feff}{root}");
    std::fs::write(folder.path().join("ca.pem"), &with_mark).unwrap();
    let from_file = ("SSL_CERT_FILE", file.0.as_path());
    for ((variable, path), text, count) in [
        (from_file, &*root, "1"),
        (from_file, &with_mark, "1"),
        (from_file, "x", "0"),
        (("SSL_CERT_DIR", folder.path()), "x", "1"),
    ] {
        file.write(text);
        // Variables can only be set for another process.
        let child = std::process::Command::new(std::env::current_exe().unwrap())
            .args(["system_authorities_are_those_of_ssl_cert_file", "--nocapture"])
            .env_remove("SSL_CERT_FILE")
            .env_remove("SSL_CERT_DIR")
            .env(variable, path)
            .env(CHILD, count)
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&child.stdout);
        assert!(child.status.success() && said.contains("1 passed"), "{said}");
    }
}
