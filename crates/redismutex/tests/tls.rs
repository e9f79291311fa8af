//! TLS connections to a server whose certificate comes from a private certificate authority.

#![cfg(feature = "tls-rustls")]
#![allow(clippy::unwrap_used, reason = "a test ends where something is missing")]

#[path = "support/certificates.rs"]
mod certificates;

use certificates::certificates;
use redismutex::{Error, RedisMutex, blocking};
use redismutex_testkit::server::Port;
use redismutex_testkit::{
    BEYOND_PATIENCE, Flavor, LONG_LEASE, ManualSentinel, PATIENCE, RENEWED_LEASE, Server,
    eventually, host_path, next_renewal,
};
use std::path::PathBuf;

/// A server that speaks only TLS on `port`, and the certificate of its authority.
struct Encrypted {
    server: Server,
    port: u16,
    _reserved: Port,
    authority: String,
    folder: PathBuf,
}

impl Encrypted {
    fn start() -> Option<Self> {
        // The other servers of the tests are built without TLS.
        Flavor::Redis70.find_or_say("encrypted connections")?;
        let reserved = Port::reserve().unwrap();
        let port = reserved.number();
        let folder = std::env::temp_dir().join(format!("redismutex-tls-{port}"));
        std::fs::create_dir_all(&folder).unwrap();
        let (authority, certificate, key) = certificates("localhost");
        let file = |name: &str, text: &str| {
            let path = folder.join(name);
            std::fs::write(&path, text).unwrap();
            host_path(&path)
        };
        let server = Server::builder()
            .flavor(Flavor::Redis70)
            .arg("tls-port", port.to_string())
            .arg("tls-auth-clients", "no")
            .arg("tls-ca-cert-file", file("ca.pem", &authority))
            .arg("tls-cert-file", file("server.pem", &certificate))
            .arg("tls-key-file", file("server.key", &key))
            .start();
        Some(Self { server, port, _reserved: reserved, authority, folder })
    }

    fn url(&self) -> String {
        format!("rediss://localhost:{}", self.port)
    }
}

impl Drop for Encrypted {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

#[tokio::test]
async fn a_private_authority_is_trusted_when_told_to() {
    let Some(server) = Encrypted::start() else { return };
    let builder = RedisMutex::builder(server.url()).tls_roots(server.authority.clone());
    let mutex = builder
        .expiry(RENEWED_LEASE)
        .block_time(PATIENCE)
        .reply_timeout(PATIENCE)
        .connect()
        .await
        .unwrap();
    let guard = mutex.acquire("key").await.unwrap();
    let waiter = tokio::spawn({
        let mutex = mutex.clone();
        async move { mutex.acquire("key").await }
    });
    // The watchdog renews over a connection of its own.
    let lease = guard.lease();
    tokio::task::spawn_blocking(move || eventually(next_renewal(|| lease.remaining())))
        .await
        .unwrap();
    guard.release().await.unwrap();
    waiter.await.unwrap().unwrap().release().await.unwrap();
}

#[test]
fn planned_failover_is_proved_over_tls() {
    let (Some(old), Some(new)) = (Encrypted::start(), Encrypted::start()) else { return };
    for (one, other) in [(&old, &new), (&new, &old)] {
        let admin = one.server.admin();
        admin.config_set("tls-ca-cert-file", &host_path(&other.folder.join("ca.pem")));
        admin.config_set("tls-replication", "yes");
    }
    let wait_for_replica = |primary: &Encrypted| {
        let admin = primary.server.admin();
        eventually(|| {
            admin.info("replication", "slave0").is_some_and(|it| it.contains("state=online"))
        });
    };
    new.server.admin().cmd(&["REPLICAOF", "127.0.0.1", &old.port.to_string()]);
    wait_for_replica(&old);
    let sentinel = ManualSentinel::start(([127, 0, 0, 1], old.port).into());
    let url = sentinel.url().replace("redis+sentinel://127.0.0.1", "rediss+sentinel://localhost");
    let builder = blocking::RedisMutex::builder(url + "&sentinel_ssl=false");
    let builder = builder
        .expiry(LONG_LEASE)
        .longest_lease(BEYOND_PATIENCE)
        .block_time(PATIENCE)
        .reply_timeout(PATIENCE);
    let mutex = builder.tls_roots(old.authority.clone() + &new.authority).connect().unwrap();
    mutex.acquire("key").unwrap().release().unwrap();

    assert!(!old.server.admin().cmd(&["FAILOVER"]).is_error());
    wait_for_replica(&new);
    sentinel.name(([127, 0, 0, 1], new.port).into());
    mutex.acquire("key").unwrap().release().unwrap();
}

#[test]
fn threads_share_an_encrypted_connection() {
    let Some(server) = Encrypted::start() else { return };
    let builder = blocking::RedisMutex::builder(server.url()).tls_roots(server.authority.clone());
    let mutex =
        builder.expiry(LONG_LEASE).block_time(PATIENCE).reply_timeout(PATIENCE).connect().unwrap();
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for _ in 0..50 {
                    mutex.acquire("key").unwrap().release().unwrap();
                }
            });
        }
    });
}

#[tokio::test]
async fn a_certificate_of_nobody_we_trust_is_refused_and_explained() {
    let Some(server) = Encrypted::start() else { return };
    let error = RedisMutex::connect(server.url()).await.unwrap_err();
    assert!(matches!(error, Error::Unavailable { .. }), "{error:?}");
    assert!(error.to_string().contains("authority"), "{error}");
}

#[test]
fn plain_url_for_the_tls_port_is_told_the_scheme() {
    let Some(server) = Encrypted::start() else { return };
    let error = blocking::RedisMutex::connect(server.url().replace("rediss", "redis")).unwrap_err();
    assert!(error.to_string().contains("write rediss://"), "{error}");
}

#[test]
fn wrong_certificates_are_refused_when_built() {
    let (authority, _, _) = certificates("localhost");
    let build = |url: &str, pem: &str| {
        let built = blocking::RedisMutex::builder(url).tls_roots(pem).build();
        let error = built.map(drop).unwrap_err();
        assert!(matches!(error, Error::Config { .. }), "{error:?}");
        error.to_string()
    };
    assert!(build("rediss://localhost", "garbage").contains("certificate"));
    assert!(build("redis://localhost", &authority).contains("rediss://"), "nothing is encrypted");
    let url = "rediss://localhost?ssl_ca_certs=/missing/ca.pem";
    let error = blocking::RedisMutex::builder(url).build().map(drop).unwrap_err();
    assert!(error.to_string().contains("/missing/ca.pem"), "{error}");
}

#[test]
fn authority_file_in_the_url_is_read_at_each_connection() {
    let Some(server) = Encrypted::start() else { return };
    let file = server.folder.join("trusted.pem");
    let url = format!("{}?ssl_ca_certs={}", server.url(), file.display());
    let (stranger, _, _) = certificates("localhost");
    std::fs::write(&file, stranger).unwrap();
    let mutex = blocking::RedisMutex::builder(url).block_time(PATIENCE).reply_timeout(PATIENCE);
    let mutex = mutex.expiry(LONG_LEASE).build().unwrap();
    assert!(mutex.try_acquire("key").is_err(), "it is signed by another authority");
    std::fs::write(&file, &server.authority).unwrap();
    mutex.acquire("key").unwrap().release().unwrap();
}

#[tokio::test]
async fn insecure_trusts_whoever_answers() {
    let Some(server) = Encrypted::start() else { return };
    let mutex = RedisMutex::connect(format!("{}/0#insecure", server.url())).await.unwrap();
    mutex.acquire("key").await.unwrap().release().await.unwrap();
}

#[tokio::test]
async fn ten_thousand_requests_at_once_pass_through_encryption() {
    let Some(server) = Encrypted::start() else { return };
    let builder = RedisMutex::builder(server.url()).tls_roots(server.authority.clone());
    let mutex = builder
        .expiry(LONG_LEASE)
        .block_time(PATIENCE)
        .reply_timeout(PATIENCE)
        .connect()
        .await
        .unwrap();
    let taking: Vec<_> = (0..10_000)
        .map(|number| {
            let mutex = mutex.clone();
            tokio::spawn(async move { mutex.acquire(format!("key:{number}")).await })
        })
        .collect();
    for guard in taking {
        guard.await.unwrap().unwrap().leak();
    }
}
