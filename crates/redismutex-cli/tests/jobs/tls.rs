//! Certificates and keys as `openssl` makes them and as people save them.

#![cfg(target_os = "linux")]

use crate::support::{
    CommandOutput, Logged, SHORT_LEASE, becomes_true, output, program, read, start,
};
use redismutex_testkit::server::Port;
use redismutex_testkit::{Flavor, Server, patient};
use std::net::TcpStream;
use std::process::Command;

const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes";
/// A certificate of X.509 version 1 for the name `localhost`, and its key: OpenSSL 3.2 and later
/// need an option for that version, which earlier ones do not know.
const VERSION_1: &str = "req -new -key v3.key -subj /CN=localhost -x509 -CA ca.pem -CAkey ca.key \
                         -config /dev/null -out v1.pem";

/// A directory with an authority `ca`, and `v3`, `v1` and `self` for the name `localhost`.
struct Certificates(tempfile::TempDir);

impl Certificates {
    fn new() -> Self {
        let files = Self(tempfile::tempdir().unwrap());
        let named = "-subj /CN=localhost -addext subjectAltName=DNS:localhost";
        let signed = "-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE";
        for (name, more) in
            [("ca", "-subj /CN=ca"), ("self", named), ("v3", &format!("{named} {signed}"))]
        {
            let out = format!("-keyout {name}.key -out {name}.pem");
            assert!(files.openssl(&format!("req -x509 {NEW_KEY} {out} {more}")));
        }
        assert!(files.openssl(&format!("{VERSION_1} -x509v1")) || files.openssl(VERSION_1));
        std::fs::copy(files.path("v3.key"), files.path("v1.key")).unwrap();
        files
    }

    fn openssl(&self, words: &str) -> bool {
        let mut command = Command::new("openssl");
        command.args(words.split_whitespace()).current_dir(&self.0);
        output(command).status.success()
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn settings(&self, name: &str) -> [(&'static str, String); 3] {
        [
            ("tls-ca-cert-file", self.path("ca.pem")),
            ("tls-cert-file", self.path(&format!("{name}.pem"))),
            ("tls-key-file", self.path(&format!("{name}.key"))),
        ]
    }

    /// A server that presents the certificate `name`, and its TLS port.
    fn serve(&self, name: &str, auth_clients: &str) -> (Server, u16) {
        let port = free_port();
        let builder = Server::builder().flavor(Flavor::Redis70).arg("tls-port", port.to_string());
        let builder = self.settings(name).into_iter().fold(builder, |it, (k, v)| it.arg(k, v));
        (builder.arg("tls-auth-clients", auth_clients).start(), port)
    }

    /// `redismutex run` in this directory.
    fn run(&self, url: &str, options: &str) -> CommandOutput {
        let mut command = program(&["run", "-n"]);
        command.args(options.split_whitespace()).args(["k", "true"]);
        command.env("REDISMUTEX_URL", url).current_dir(&self.0);
        output(command)
    }
}

/// A port that stays reserved until the tests end.
fn free_port() -> u16 {
    Box::leak(Box::new(Port::reserve().unwrap())).number()
}

/// The other servers of the tests are built without TLS.
fn tls_server() -> Option<std::path::PathBuf> {
    let server = Flavor::Redis70.find_or_say("encrypted connections")?;
    redismutex_testkit::is_installed("openssl").then_some(server)
}

#[test]
fn pem_files_are_read_however_they_were_saved() {
    let Some(_) = tls_server() else { return };
    let files = Certificates::new();
    let (_server, port) = files.serve("v3", "yes");
    let forms: [fn(&str) -> Vec<u8>; 5] = [
        |pem| pem.replace('\n', " ").into(),
        |pem| pem.replace('\n', "\\n").into(),
        |pem| format!("key: |\n{pem}").replace('\n', "\r\n    ").into(),
        |pem| format!("\u{feff}{pem}").into(),
        |pem| format!("\u{feff}{pem}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
    ];
    for form in forms {
        for name in ["ca.pem", "v3.pem", "v3.key"] {
            let saved = form(&read(files.path(name).as_ref()));
            std::fs::write(files.path(&format!("saved-{name}")), saved).unwrap();
        }
        let options = "--ca-file saved-ca.pem --cert-file saved-v3.pem --key-file saved-v3.key";
        files.run(&format!("rediss://localhost:{port}"), options).code(0);
    }
}

#[test]
fn bad_key_file_is_named_and_not_echoed() {
    if !redismutex_testkit::is_installed("openssl") {
        return;
    }
    let files = Certificates::new();
    assert!(files.openssl("pkey -in v3.key -aes128 -passout pass:word -out pkcs8.key"));
    assert!(files.openssl("ec -in v3.key -aes128 -passout pass:word -out legacy.key"));
    assert!(files.openssl("pkey -in v3.key -outform DER -out der.key"));
    let key = read(files.path("v3.key").as_ref());
    std::fs::write(files.path("cut.key"), key[..key.len() - 40].replace('\n', "")).unwrap();
    std::fs::write(files.path("damaged.key"), key.replacen("\nM", "\n!", 1)).unwrap();
    for (name, cause) in [
        ("pkcs8.key", "passphrase"),
        ("legacy.key", "passphrase"),
        ("der.key", "DER"),
        ("cut.key", "END"),
        ("damaged.key", "base64"),
        ("ca.key", "does not match"),
        ("ca.pem", "no private key"),
    ] {
        let options = format!("--ca-file ca.pem --cert-file v3.pem --key-file {name}");
        let said = files.run("rediss://127.0.0.1:1", &options).code(2);
        let said = said.stderr_has(&format!("--key-file {name}")).stderr_has(cause);
        assert!(!said.stderr.contains("--ca-file") && said.stderr.len() < 250, "{said:?}");
    }
    // The key itself where its path belongs.
    let option = format!("--key-file={key}");
    let words = ["ls", "--url", "rediss://127.0.0.1:1", "--cert-file", &files.path("v3.pem")];
    let said = output(program(&[&words[..], &[&option]].concat())).code(2).stderr_has("--key-file");
    assert!(!said.stderr.contains(key.lines().nth(1).unwrap()), "{said:?}");
}

#[test]
fn version_1_certificate_works_or_is_named() {
    let Some(_) = tls_server() else { return };
    let files = Certificates::new();
    let (_server, port) = files.serve("v1", "yes");
    let url = format!("rediss://localhost:{port}");
    let client = "--cert-file v1.pem --key-file v1.key";
    files.run(&format!("{url}?ssl_cert_reqs=none"), client).code(0);
    files.run(&format!("{url}#insecure"), client).code(0);
    files.run(&url, &format!("{client} --ca-file ca.pem")).code(69).stderr_has("X.509 version 1");
}

#[test]
fn self_signed_certificate_can_be_its_own_authority() {
    let Some(_) = tls_server() else { return };
    let files = Certificates::new();
    let (_server, port) = files.serve("self", "no");
    let url = format!("rediss://localhost:{port}");
    files.run(&url, "--ca-file self.pem").code(0);
    files.run(&url, "--ca-file ca.pem").code(69).stderr_has("self-signed");
    let by_address = format!("rediss://127.0.0.1:{port}");
    files.run(&by_address, "--ca-file self.pem").code(69).stderr_has("ssl_server_name");
    files.run(&format!("{by_address}?ssl_server_name=localhost"), "--ca-file self.pem").code(0);
}

#[test]
fn plain_sentinel_names_a_tls_primary_by_its_address() {
    let Some(server) = tls_server() else { return };
    let files = Certificates::new();
    let ((_primary, tls_port), port) = (files.serve("v3", "no"), free_port());
    let settings = files.settings("v3").map(|(name, path)| format!("{name} {path}\n")).concat();
    let config = format!(
        "port {port}\nbind 127.0.0.1\nlogfile /dev/null\ntls-replication yes\n{settings}\
         sentinel monitor locks 127.0.0.1 {tls_port} 1\n"
    );
    std::fs::write(files.path("sentinel.conf"), config).unwrap();
    let mut sentinel = Command::new(server);
    sentinel.args([&files.path("sentinel.conf"), "--sentinel"]).current_dir(&files.0);
    let _sentinel = start(sentinel);
    assert!(becomes_true(|| TcpStream::connect(("127.0.0.1", port)).is_ok()));
    let inspect = |url: String| {
        let url = format!("{url}&sentinel_ssl=false&ssl_ca_certs={}", files.path("ca.pem"));
        output(program(&["inspect", "--url", &url, "k"]))
    };
    inspect(format!("rediss+sentinel://localhost:{port}/locks?db=0")).code(0);
    inspect(format!("sentinel://localhost:{port}/0?master_name=locks&ssl=true")).code(0);
    // Neither the announced address nor the host of this URL is in the certificate.
    inspect(format!("rediss+sentinel://127.0.0.1:{port}/locks?db=0"))
        .code(69)
        .stderr_has("ssl_server_name");
}

/// Runs `service` while `file` is spoilt by `fault` for a while. `None` stands for a missing file.
fn outlasts(service: &str, source: &str, file: &str, fault: fn(&Certificates) -> Option<String>) {
    let files = Certificates::new();
    let (server, port) = files.serve("v3", "yes");
    let client = "ssl_certfile=v3.pem&ssl_keyfile=v3.key";
    let (query, options) = match source {
        "options" => (String::new(), "--ca-file ca.pem --cert-file v3.pem --key-file v3.key"),
        "url" => (format!("?ssl_ca_certs=ca.pem&{client}"), ""),
        _ => (format!("?{client}"), ""),
    };
    let mut command = program(&service.split(' ').collect::<Vec<_>>());
    let job = if service == "lead" { "echo > ran; exec sleep 600" } else { "echo > ran" };
    command.args(options.split_whitespace()).args(["--expiry", SHORT_LEASE, "k", "-c", job]);
    command.env("REDISMUTEX_URL", patient(format!("rediss://localhost:{port}/0{query}")));
    command.env("SSL_CERT_FILE", "ca.pem").env_remove("SSL_CERT_DIR").current_dir(&files.0);
    let mut running = Logged::start(command);
    let [ran, path] = ["ran", file].map(|name| files.0.path().join(name));
    assert!(becomes_true(|| ran.exists()));

    let sound = read(&path);
    match fault(&files) {
        Some(text) => std::fs::write(&path, text).unwrap(),
        None => std::fs::remove_file(&path).unwrap(),
    }
    // Only a new connection reads the files, and the system's authorities are kept for a while.
    let admin = server.admin();
    let is_retrying = || {
        admin.cmd(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
        admin.cmd(&["CLIENT", "KILL", "TYPE", "pubsub"]);
        assert!(running.process.0.try_wait().unwrap().is_none(), "{service} has exited");
        running.said().lines().any(|line| line.contains("retrying") && line.contains(file))
    };
    assert!(becomes_true(is_retrying));
    std::fs::remove_file(&ran).unwrap();
    std::fs::write(&path, sound).unwrap();
    assert!(becomes_true(|| ran.exists()));
    running.terminate();
}

#[test]
fn service_outlasts_files_that_are_being_replaced() {
    const REPEAT: &str = "once --repeat --every 1s";
    let Some(_) = tls_server() else { return };
    let new_certificate = |files: &Certificates| Some(read(files.path("self.pem").as_ref()));
    let half = |files: &Certificates| Some(read(files.path("ca.pem").as_ref())[..200].to_owned());
    std::thread::scope(|scope| {
        scope.spawn(|| outlasts(REPEAT, "options", "v3.pem", new_certificate));
        scope.spawn(|| outlasts("lead", "url", "v3.pem", new_certificate));
        scope.spawn(|| outlasts("lead", "options", "ca.pem", |_| None));
        scope.spawn(|| outlasts(REPEAT, "url", "ca.pem", half));
        scope.spawn(|| outlasts(REPEAT, "variable", "ca.pem", |_| None));
    });
}

#[test]
fn service_refuses_a_wrong_file_at_its_start() {
    if !redismutex_testkit::is_installed("openssl") {
        return;
    }
    let files = Certificates::new();
    for service in ["lead", "once --repeat --every 1s"] {
        for (options, query) in [
            ("--cert-file v3.pem --key-file ca.key", ""),
            ("--ca-file missing.pem", ""),
            ("", "?ssl_ca_certs=ca.key"),
        ] {
            let line = format!("{service} {options} --url rediss://127.0.0.1:1{query} k true");
            let mut command = program(&line.split_whitespace().collect::<Vec<_>>());
            command.current_dir(&files.0);
            output(command).code(2);
        }
    }
}
