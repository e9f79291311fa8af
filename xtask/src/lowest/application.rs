//! The application of `cargo xtask slow lowest`: it opens a TLS connection of its own beside ours.

use redismutex::{RedisMutex, TestServer, blocking};
use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

fn main() -> Result {
    let server = TestServer::start()?;
    let port = listen_with_tls(&server)?;
    let url = format!("rediss://127.0.0.1:{port}?ssl_ca_certs=certificate.pem&reply_timeout=30");

    let without_provider = RedisMutex::builder(&url).build();
    if cfg!(feature = "ring") {
        blocking::RedisMutex::connect(&url)?.acquire("before")?.release()?;
        without_provider?;
    } else {
        let error = without_provider.expect_err("no provider is installed yet");
        assert!(matches!(error, redismutex::Error::Config { .. }), "{error}");
        assert!(error.to_string().contains("install_default"), "{error}");
    }

    let mut own = own_connection(port)?;
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().start_paused(true).build()?.block_on(async {
        // The recipe for paused time in the documentation of `TestServer`.
        let (_real_waits, parked) = std::sync::mpsc::channel::<()>();
        tokio::task::spawn_blocking(move || parked.recv());

        let mutex = RedisMutex::builder(&url).build()?;
        let guard = tokio::time::timeout(Duration::from_secs(1), mutex.acquire("key")).await??;
        tokio::time::advance(Duration::from_secs(3600)).await;
        own.write_all(b"EXISTS key\r\n")?;
        let mut reply = [0; 4];
        own.read_exact(&mut reply)?;
        assert_eq!(&reply, b":1\r\n");
        guard.release().await?;
        println!("  the application's TLS connection saw the lock that ours took");
        Ok(())
    })
}

fn listen_with_tls(server: &TestServer) -> Result<u16> {
    let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    let file = |name| std::path::absolute(name).map(|path| path.display().to_string());
    let servers = blocking::RedisMutex::connect(server.url())?.servers()?;
    for (name, value) in [
        ("bind", "127.0.0.1".to_owned()),
        ("tls-auth-clients", "no".to_owned()),
        ("tls-cert-file", file("certificate.pem")?),
        ("tls-key-file", file("key.pem")?),
        ("tls-port", port.to_string()),
    ] {
        let set = servers[0].command(&["CONFIG", "SET", name, &value]);
        set.map_err(|error| format!("this needs Redis 7 or Valkey, built with TLS: {error}"))?;
    }
    Ok(port)
}

fn own_connection(port: u16) -> Result<StreamOwned<ClientConnection, TcpStream>> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file("certificate.pem")?)?;
    // This installs the provider that rustls's features select, and panics if they select two.
    let config = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    let session = ClientConnection::new(config.into(), "127.0.0.1".try_into()?)?;
    Ok(StreamOwned::new(session, TcpStream::connect(("127.0.0.1", port))?))
}
