//! TLS: one lock in Python, on a `rediss://` client that trusts the system's authorities.

use super::contender::command;
use super::services::timer;
use crate::BenchRun;
use redismutex_bench::results::{Language, Role};
use redismutex_bench::rounds::alternate;
use redismutex_testkit::{Server, random_key, server::Port};
use std::fs;
use std::process::Command;
use std::time::Duration;

const ROUND: Duration = Duration::from_millis(100);

pub(crate) fn tls(run: &BenchRun) {
    let file = |name| run.server.dir().join(name).display().to_string();
    let (certificate, key, bundle) = (file("cert.pem"), file("key.pem"), file("bundle.pem"));
    let request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=bench \
                   -addext subjectAltName=IP:127.0.0.1";
    output(Command::new("openssl").args(request.split(' ')).args([
        "-out",
        &certificate,
        "-keyout",
        &key,
    ]));
    // The server's certificate joins the system's, so that the client needs no TLS setting.
    let print = "import ssl; print(open(ssl.get_default_verify_paths().cafile).read())";
    let system = output(Command::new("python3").args(["-c", print]));
    let own = fs::read(&certificate).expect("the certificate");
    fs::write(&bundle, [system, own].concat()).expect("a writable folder");
    let port = Port::reserve().expect("a free port");
    let _server = Server::builder()
        .arg("tls-port", port.number().to_string())
        .arg("tls-auth-clients", "no")
        .arg("tls-cert-file", certificate)
        .arg("tls-key-file", key)
        .start();

    let url = format!("rediss://127.0.0.1:{}", port.number());
    let start = |name, role| {
        let mut command = command(Language::Python, name, role);
        command.env("SSL_CERT_FILE", &bundle);
        timer(command, &format!("pairs {url} {} {}", random_key(), ROUND.as_nanos()))
    };
    let times = alternate(run.rounds, start("Lock", Role::Ours), start("redis-py", Role::Peer));
    run.compared("one lock, Python Lock", "redis-py", times);
}

fn output(command: &mut Command) -> Vec<u8> {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}
