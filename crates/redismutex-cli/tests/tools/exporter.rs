//! `exporter`, asked as Prometheus does.

use crate::support::{
    Logged, behind_plain_key, client, fill, held, make_large, program_at, ran_once, until,
};
use redismutex::Once;
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{PATIENCE, Proxy, Server};
use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

pub(crate) struct Exporter {
    child: Child,
    pub(crate) address: String,
}

impl Exporter {
    pub(crate) fn start(url: &str) -> Self {
        Self::with_args(url, &[])
    }

    pub(crate) fn with_args(url: &str, args: &[&str]) -> Self {
        let mut command =
            program_at(url, &["exporter", "--listen", "127.0.0.1:0", "--delay", "0.05"]);
        let mut child = command.args(args).stderr(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stderr.take().unwrap()).read_line(&mut line).unwrap();
        let address = line.split("http://").nth(1).and_then(|it| it.split('/').next());
        Self { child, address: address.unwrap_or_else(|| panic!("{line}")).to_owned() }
    }

    fn send(&self, bytes: &str) -> TcpStream {
        let mut connection = TcpStream::connect(&self.address).unwrap();
        connection.set_read_timeout(Some(PATIENCE)).unwrap();
        // The exporter may close the connection before it has read everything.
        let _ = connection.write_all(bytes.as_bytes());
        connection
    }

    pub(crate) fn value(&self, series: &str) -> Option<f64> {
        self.get("/metrics").lines().find_map(|it| it.strip_prefix(series)?.trim().parse().ok())
    }

    fn get(&self, path: &str) -> String {
        let mut connection = self.send("");
        let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        connection.write_all(request.as_bytes()).unwrap();
        let mut answer = String::new();
        connection.read_to_string(&mut answer).unwrap();
        answer
    }

    pub(crate) fn tells(&self, line: &str) -> bool {
        self.get("/metrics").lines().any(|it| it == line)
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn exporter_counts_holders_and_permits() {
    let server = Server::start();
    let mutex = client(&server, "worker").with_expiry(Duration::from_secs(600));
    let (semaphore, reader) = (mutex.clone().with_limit(5).with_permits(2), mutex.clone().shared());
    let shorter = semaphore.clone().with_expiry(Duration::from_secs(60));
    let _guards =
        [(&semaphore, "job:1"), (&shorter, "job:1"), (&reader, "job:2"), (&mutex, "job:3")]
            .map(|(mutex, key)| mutex.acquire(key).unwrap());
    let exporter = Exporter::start(&server.url());
    let value = |name: &str| exporter.value(&format!("redismutex_{name}{{prefix=\"job\"}}"));
    until("it has scanned", || value("locks_held").is_some());
    let values = ["locks_held", "holders", "permits_in_use", "permits_limit"].map(value);
    assert_eq!(values, [3.0, 4.0, 4.0, 5.0].map(Some));
    assert!(value("least_lease_left_seconds").unwrap() < 61.0);
}

#[test]
fn exporter_tells_holders_waiters_and_hand_offs() {
    let server = Server::start();
    let exporter = Exporter::start(&server.url());
    let first = held(&server, "job:1", "first");
    std::thread::scope(|scope| {
        let next = scope.spawn(|| client(&server, "second").acquire("job:1").unwrap());
        until("one waits", || exporter.tells("redismutex_waiters{prefix=\"job\"} 1.0"));
        assert!(exporter.tells("redismutex_locks_held{prefix=\"job\"} 1.0"));
        first.release().unwrap();
        let _second = next.join().unwrap();
        until("it is counted", || exporter.tells("redismutex_hand_offs_total{prefix=\"job\"} 1"));
    });
    assert!(exporter.get("/").starts_with("HTTP/1.1 404"));
}

#[test]
fn exporter_counts_a_plain_key_on_which_a_client_waits() {
    let server = Server::start();
    let exporter = Exporter::start(&server.url());
    behind_plain_key(&server, "legacy:1", || {
        let line = "redismutex_locks_without_expiry{prefix=\"legacy\"} 1.0";
        until("the key is counted", || exporter.tells(line));
    });
}

#[test]
fn exporter_tells_that_the_server_is_gone_and_back() {
    let server = Server::start();
    let mut exporter = Exporter::start(&server.url());
    until("it is up", || exporter.tells("redismutex_up 1"));
    server.kill9();
    until("it is down", || exporter.tells("redismutex_up 0"));
    server.restart();
    until("it is up again", || exporter.tells("redismutex_up 1"));
    let pid = nix::unistd::Pid::from_raw(exporter.child.id() as i32);
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM).unwrap();
    assert!(exporter.child.wait().unwrap().success());
}

#[test]
fn no_client_stops_the_exporter() {
    let server = Server::start();
    let exporter = Exporter::start(&server.url());
    until("it is up", || exporter.tells("redismutex_up 1"));
    let head = "POST /metrics HTTP/1.1\r\nHost: x\r\n";
    for rest in [
        "Content-Length: 99999999999999\r\n\r\n",
        "Content-Length: 5000\r\n\r\n",
        "Transfer-Encoding: chunked\r\n\r\n",
        &format!("Cookie: {}", "x".repeat(100_000)),
    ] {
        let mut connection = exporter.send(&format!("{head}{rest}"));
        assert!(exporter.tells("redismutex_up 1"), "after {rest:.40}");
        let closed = connection.read_to_end(&mut Vec::new()).map_err(|error| error.kind());
        assert_ne!(closed, Err(std::io::ErrorKind::WouldBlock), "{rest:.40}");
    }
    let mut idle: Vec<_> = (0..300).map(|_| exporter.send("")).collect();
    assert!(exporter.tells("redismutex_up 1"));
    // Shorter than the patience, because any idle connection is closed after 10 s.
    idle[0].set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    assert_eq!(idle[0].read(&mut [0]).unwrap(), 0, "the oldest connection is closed");
}

#[test]
fn exporter_is_up_during_a_long_scan() {
    let server = Server::start();
    fill(&server, 100_000);
    let proxy = Proxy::start(server.address());
    // About 50 steps, so the first scan takes half a minute.
    let delay = Action::DelayReply(Duration::from_millis(600));
    proxy.rule(Rule::when(Matcher::command("SCAN")).then(delay));
    let exporter = Exporter::start(&proxy.bare_url());
    until("it is up", || exporter.tells("redismutex_up 1"));
    assert!(!exporter.get("/metrics").contains("locks_held"), "nothing is known of locks yet");
    server.kill9();
    until("it is down", || exporter.tells("redismutex_up 0"));
}

#[test]
fn large_database_is_scanned_at_a_pace_while_known_locks_stay_current() {
    let server = Server::start();
    make_large(&server);
    let known = held(&server, "known:1", "me");
    let proxy = Proxy::start(server.address());
    let exporter = Exporter::start(&proxy.url());
    until("the lock is seen", || exporter.tells("redismutex_locks_held{prefix=\"known\"} 1.0"));
    let began = Instant::now();
    proxy.clear_log();
    let _new = held(&server, "new:1", "me");
    known.release().unwrap();
    until("its end is seen", || exporter.tells("redismutex_locks_held{prefix=\"known\"} 0.0"));
    until("a new lock is seen", || exporter.tells("redismutex_locks_held{prefix=\"new\"} 1.0"));
    let is_step = |request: &Vec<Vec<u8>>| request[0] == b"SCAN" && request[3] != b"1";
    until("locks are refreshed in the middle of a scan", || {
        let mut log = proxy.log();
        log.retain(|request| is_step(request) || request[0] == b"EXISTS");
        log.windows(2).any(|it| !is_step(&it[0]) && is_step(&it[1]) && it[1][1] != b"0")
    });
    let steps = proxy.log().iter().filter(|request| is_step(request)).count() as u128;
    assert!(steps <= began.elapsed().as_millis() / 80 + 2, "{steps} in {:?}", began.elapsed());
    server.kill9();
    until("it is down", || exporter.tells("redismutex_up 0"));
}

/// Copies the lock `key` and the records of its grant and last run to `prefix:1` and so on.
fn copy_lock(server: &Server, key: &str, prefix: &str, count: usize) {
    let script = "for i = 1, ARGV[3] do
        for _, name in ipairs({'%s', 'redismutex:{%s}:grant', 'redismutex:{%s}:last'}) do
            redis.call('COPY', name:format(ARGV[1]), name:format(ARGV[2] .. ':' .. i))
        end
    end";
    server.admin().cmd(&["EVAL", script, "0", key, prefix, &count.to_string()]);
}

#[test]
fn many_locks_and_jobs_are_read_at_a_pace_while_changes_are_seen() {
    for pattern in [&[][..], &["*"]] {
        let server = Server::start();
        let (admin, _lock) = (server.admin(), held(&server, "leader", "me"));
        ran_once(&server, "backup", "me", 0);
        copy_lock(&server, "leader", "order", 1100);
        copy_lock(&server, "backup", "mail", 200);
        let began = Instant::now();
        admin.cmd(&["CONFIG", "RESETSTAT"]);
        let exporter = Exporter::with_args(&server.url(), pattern);
        let orders = || exporter.value("redismutex_locks_held{prefix=\"order\"}");
        until("all are seen", || orders() == Some(1100.0));
        for released in 1..=5 {
            admin.del(&format!("order:{released}"));
            until("a release is seen", || orders() == Some(f64::from(1100 - released)));
        }
        for command in ["evalsha", "strlen"] {
            let calls = admin.calls(command).unwrap_or(0) as f64;
            // The first refresh reads all 1 302 keys, and later ones 500 a second.
            let allowed = 1400.0 + 650.0 * began.elapsed().as_secs_f64();
            assert!(calls < allowed, "{pattern:?}: {calls} {command} in {:?}", began.elapsed());
        }
        assert_eq!(exporter.get("/metrics").matches("last_exit_code{").count(), 201);
        admin.cmd(&["SET", "order:999", "token"]);
        let without_expiry = "redismutex_locks_without_expiry{prefix=\"order\"} 1.0";
        until("each lock has its turn", || exporter.tells(without_expiry));
    }
}

#[test]
fn prefix_without_locks_makes_room_for_a_new_one() {
    let server = Server::start();
    let (exporter, mutex) = (Exporter::start(&server.url()), client(&server, "me"));
    let guards: Vec<_> = (0..101).map(|it| mutex.acquire(format!("p{it}:k")).unwrap()).collect();
    until("all are seen", || exporter.tells("redismutex_locks_held{prefix=\"others\"} 1.0"));
    guards.into_iter().for_each(|guard| guard.release().unwrap());
    let _lock = mutex.acquire("new:k").unwrap();
    until("it has a series", || exporter.tells("redismutex_locks_held{prefix=\"new\"} 1.0"));
}

#[test]
fn last_success_of_once_outlasts_a_failed_run() {
    let server = Server::start();
    let (exporter, mutex) = (Exporter::start(&server.url()), client(&server, "me"));
    let metric = |name| exporter.value(&format!("redismutex_once_last_{name}{{key=\"db:dump\"}}"));
    let begin = || loop {
        if let Once::Run(turn) = mutex.once("db:dump", Duration::from_millis(50)).unwrap() {
            break turn;
        }
    };
    begin().finish(0).unwrap();
    until("the success is seen", || metric("exit_code") == Some(0.0));
    let success = metric("success_timestamp_seconds");
    assert!(success >= metric("start_timestamp_seconds") && success > Some(1e9), "{success:?}");
    begin().finish(3).unwrap();
    until("the failure is seen", || metric("exit_code") == Some(3.0));
    assert_eq!(metric("success_timestamp_seconds"), success);
    let _turn = begin();
    server.admin().cmd(&["DEL", "db:dump"]);
    until("a run without its lock counts as dead", || metric("exit_code") == Some(-1.0));
}

#[test]
fn alerts_and_dashboard_ask_for_what_the_exporter_tells() {
    let server = Server::start();
    let exporter = Exporter::start(&server.url());
    ran_once(&server, "backup", "me", 0);
    let _lock = held(&server, "job:1", "me");
    let success = "redismutex_once_last_success_timestamp_seconds{key=\"backup\"}";
    until("the run is seen", || exporter.value(success).is_some());
    until("it is seen", || exporter.tells("redismutex_locks_held{prefix=\"job\"} 1.0"));
    until("it has checked", || exporter.tells("redismutex_grantable 1"));
    let told = exporter.get("/metrics");
    let names_told = told.lines().filter_map(|line| line.split(['{', ' ']).next());
    let exported: BTreeSet<&str> = names_told.collect();
    for file in [METRICS_PAGE, "deploy/alerts.yml", "deploy/dashboard.json"] {
        let text = read(file);
        // The library has numbers of its own.
        let text = text.split(OF_THE_LIBRARY).next().unwrap();
        let asked = names(text);
        assert!(asked.len() >= 3 && asked.is_subset(&exported), "{file}: {asked:?}\n{told}");
    }
}

#[test]
fn guide_names_the_numbers_that_the_library_counts() {
    let guide = read(METRICS_PAGE);
    let source = ["telemetry.rs", "telemetry/in_flight.rs"];
    let source = source.map(|file| read(&format!("crates/redismutex/src/runtime/{file}"))).concat();
    let (_, promised) = guide.split_once(OF_THE_LIBRARY).unwrap();
    let counted = source.lines().filter(|line| line.contains("\"redismutex_"));
    assert_eq!(names(promised), names(&counted.collect::<String>()));
}

#[test]
fn alerts_ask_for_the_timeouts_and_losses_that_the_library_counts() {
    let [guide, alerts] = [METRICS_PAGE, "deploy/alerts.yml"].map(read);
    // A histogram has a series with this suffix.
    let alerts = alerts.replace("_seconds_sum", "_seconds");
    let [counted, asked] =
        [&guide, &alerts].map(|it| names(it.split(OF_THE_LIBRARY).nth(1).unwrap_or_default()));
    assert!(asked.contains("redismutex_busy_total") && asked.contains("redismutex_lost_total"));
    assert!(asked.is_subset(&counted), "{asked:?}");
}

const METRICS_PAGE: &str = "docs/operations/monitoring.md";
const OF_THE_LIBRARY: &str = "## In your application";

pub(crate) fn read(file: &str) -> String {
    let file = format!("{}/../../{file}", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(&file).unwrap_or_else(|error| panic!("{file}: {error}"))
}

/// The names of numbers in a text.
fn names(text: &str) -> BTreeSet<&str> {
    let is_name = |character: char| character.is_ascii_lowercase() || character == '_';
    let found = text.match_indices("redismutex_");
    found.map(|(at, _)| text[at..].split(|it| !is_name(it)).next().unwrap()).collect()
}

#[test]
fn exporter_and_watch_log_an_outage_and_its_end() {
    let server = Server::start();
    let start = |words: &[&str]| Logged::start(program_at(&server.url(), words));
    let exporter = start(&["exporter", "--listen", "127.0.0.1:0", "--delay", "0.05"]);
    let watch = start(&["ls", "--watch=0.2"]);
    watch.says("found no lock");
    server.kill9();
    exporter.says("could not list the locks");
    watch.says("as of ");
    server.restart();
    exporter.says("locks can be listed again");
    watch.says("locks can be listed again");
}
