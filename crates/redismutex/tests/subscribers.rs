//! A slow or panicking `tracing` subscriber or `metrics` recorder affects no lock.
//!
//! Both are global to the process, so the tests run one at a time.

#![cfg(all(feature = "blocking", feature = "tokio", feature = "tracing", feature = "metrics"))]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod support;

use metrics::{Counter, Gauge, GaugeFn, Histogram, HistogramFn};
use metrics::{KeyName, Metadata, Recorder, SharedString, Unit};
use redismutex_testkit::{LONG_LEASE, PATIENCE, RENEWED_LEASE, Server, eventually, next_renewal};
use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, Once, PoisonError};
use std::thread;
use std::time::{Duration, Instant};
use support::{Guard, Kind, Mutex as TestMutex, ms, within};
use tracing::field::{Field, Visit};
use tracing::span;

#[derive(Clone, Copy, PartialEq)]
enum Behaviour {
    Quick,
    /// Hangs in events and counters, until the test sets another behaviour.
    Hangs,
    /// Hangs in what only calls tell: gauges, histograms and spans.
    HangsInCalls,
    Panics,
}

static BEHAVIOUR: Mutex<Behaviour> = Mutex::new(Behaviour::Quick);
/// Everything that was told, one event a line.
static TOLD: Mutex<Vec<String>> = Mutex::new(Vec::new());
/// What each gauge shows, by its name and label.
static GAUGES: LazyLock<Mutex<HashMap<String, f64>>> = LazyLock::new(Mutex::default);

/// What a gauge comes to show.
fn shows(name: &str, label: &str, value: f64) -> bool {
    let metric = format!("{name} {label:?}");
    within(PATIENCE, || lock(&GAUGES).get(&metric).copied().unwrap_or_default() == value)
}

fn lock<T>(mutex: &'static Mutex<T>) -> MutexGuard<'static, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn behave(is_of_call: bool) {
    let behaviour = *lock(&BEHAVIOUR);
    let hang = || _ = within(PATIENCE * 2, || *lock(&BEHAVIOUR) != behaviour);
    match behaviour {
        Behaviour::Hangs if !is_of_call => hang(),
        Behaviour::HangsInCalls if is_of_call => hang(),
        Behaviour::Quick | Behaviour::Hangs | Behaviour::HangsInCalls => {}
        // Without a message for each.
        Behaviour::Panics => std::panic::resume_unwind(Box::new("a subscriber panics")),
    }
}

struct Subscriber;

struct Line(String);

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.0 += &format!("{field}={value:?} ");
    }
}

impl tracing::Subscriber for Subscriber {
    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        metadata.target().starts_with("redismutex")
    }

    fn event(&self, event: &tracing::Event<'_>) {
        let mut line = Line(format!("{} {} ", event.metadata().level(), event.metadata().target()));
        event.record(&mut line);
        lock(&TOLD).push(line.0);
        behave(false);
    }

    fn new_span(&self, attributes: &span::Attributes<'_>) -> span::Id {
        let mut line = Line(format!("begins: {} ", attributes.metadata().name()));
        attributes.record(&mut line);
        lock(&TOLD).push(line.0);
        behave(true);
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, values: &span::Record<'_>) {
        let mut line = Line("notes: ".into());
        values.record(&mut line);
        lock(&TOLD).push(line.0);
        behave(true);
    }

    fn try_close(&self, _: span::Id) -> bool {
        behave(true);
        true
    }

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

/// A metric, by its name and label.
struct Metric(String);

impl Metric {
    fn of(key: &metrics::Key) -> Arc<Self> {
        let label = key.labels().map(metrics::Label::value).collect::<Vec<_>>();
        Arc::new(Self(format!("{} {:?}", key.name(), label.join(" "))))
    }
}

impl GaugeFn for Metric {
    fn increment(&self, value: f64) {
        *lock(&GAUGES).entry(self.0.clone()).or_default() += value;
        behave(true);
    }

    fn decrement(&self, value: f64) {
        self.increment(-value);
    }

    fn set(&self, _: f64) {}
}

impl HistogramFn for Metric {
    fn record(&self, value: f64) {
        lock(&TOLD).push(format!("{}: {value} s", self.0));
        behave(true);
    }
}

struct Numbers;

impl Recorder for Numbers {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &metrics::Key, _: &Metadata<'_>) -> Counter {
        lock(&TOLD).push(key.name().to_owned());
        behave(false);
        Counter::noop()
    }

    fn register_gauge(&self, key: &metrics::Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(Metric::of(key))
    }

    fn register_histogram(&self, key: &metrics::Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(Metric::of(key))
    }
}

/// One test at a time.
fn my_turn() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    static LISTEN: Once = Once::new();
    let turn = lock(&TURN);
    LISTEN.call_once(|| {
        tracing::subscriber::set_global_default(Subscriber).unwrap();
        metrics::set_global_recorder(Numbers).map_err(|_| "there is one").unwrap();
    });
    turn
}

fn set(behaviour: Behaviour) {
    *lock(&BEHAVIOUR) = behaviour;
}

fn was_told(words: &[&str]) -> bool {
    within(PATIENCE, || lock(&TOLD).iter().any(|line| words.iter().all(|it| line.contains(it))))
}

fn mutex(kind: Kind, server: &Server) -> TestMutex {
    TestMutex::new(kind, server.bare_url()).expiry(LONG_LEASE).block(PATIENCE)
}

fn await_renewals(guards: &[Guard]) {
    let renewals: Vec<_> = guards.iter().map(|it| next_renewal(|| it.remaining())).collect();
    renewals.into_iter().for_each(eventually);
}

/// Guards of both APIs, taken while the subscriber is quick.
fn guards(server: &Server, expiry: Duration) -> Vec<Guard> {
    let guard = |(kind, key)| mutex(kind, server).expiry(expiry).acquire(key);
    let keys =
        [(Kind::Async, "a"), (Kind::Blocking, "b"), (Kind::Async, "c"), (Kind::Blocking, "d")];
    keys.map(|it| guard(it).unwrap()).into()
}

/// How long after `begun` each guard told of its loss; `None`: it did not, for so long.
fn losses(guards: &[Guard], begun: Instant, patience: Duration) -> Vec<Option<Duration>> {
    thread::scope(|scope| {
        let wait = |guard| {
            scope.spawn(move || Guard::lost_within(guard, patience).then(|| begun.elapsed()))
        };
        let waiting: Vec<_> = guards.iter().map(wait).collect();
        waiting.into_iter().map(|it| it.join().unwrap()).collect()
    })
}

/// Each call waits for what it tells itself, and ends.
fn acquire_wait_and_release(server: &Server) {
    for kind in [Kind::Async, Kind::Blocking] {
        let mutex = mutex(kind, server);
        let guard = mutex.acquire("waited for").unwrap();
        let waiter = mutex.acquiring("waited for");
        thread::sleep(ms(100));
        assert!(!waiter.is_over());
        guard.release().unwrap();
        waiter.end().0.unwrap().release().unwrap();
    }
}

#[test]
fn wait_for_a_quorum_is_reported_with_all_its_rounds() {
    let _turn = my_turn();
    set(Behaviour::Quick);
    let servers = [(); 3].map(|()| Server::start());
    let builder = redismutex::blocking::RedisMutex::builder(servers[0].url());
    let mutex = builder
        .node(servers[1].url())
        .node(servers[2].url())
        .block_time(PATIENCE)
        .connect()
        .unwrap();
    servers.iter().for_each(|it| drop(it.admin().cmd(&["SET", "voted", "other"])));
    let admin = servers[0].admin();
    admin.cmd(&["CONFIG", "RESETSTAT"]);
    let waiter = thread::spawn(move || mutex.acquire("voted").unwrap().release().unwrap());
    eventually(|| admin.info("commandstats", "cmdstat_evalsha").is_some());
    thread::sleep(ms(1000));
    servers.iter().for_each(|it| _ = it.admin().del("voted"));
    waiter.join().unwrap();
    let waited = |line: &String| line.split_once("waited_ms=")?.1.split(' ').next()?.parse().ok();
    let waited_ms = lock(&TOLD).iter().filter(|it| it.contains("voted")).find_map(waited);
    assert!(waited_ms > Some(500), "{waited_ms:?}");
}

#[test]
fn every_lease_is_renewed_whatever_a_subscriber_does() {
    let _turn = my_turn();
    let server = Server::start();
    for behaviour in [Behaviour::Hangs, Behaviour::Panics] {
        let held = guards(&server, RENEWED_LEASE);
        set(behaviour);
        thread::scope(|scope| {
            scope.spawn(|| acquire_wait_and_release(&server));
            // The subscriber is told of the first renewal, and must not hold up the second.
            (0..2).for_each(|_| await_renewals(&held));
            set(Behaviour::Quick);
        });
        held.into_iter().for_each(|guard| guard.release().unwrap());
    }
}

#[test]
fn losses_are_told_in_time_whatever_a_subscriber_does() {
    let _turn = my_turn();
    let server = Server::start();
    for behaviour in [Behaviour::Hangs, Behaviour::Panics] {
        let held = guards(&server, ms(1000));
        let paused = server.pause();
        set(behaviour);
        let lost = losses(&held, Instant::now(), PATIENCE);
        set(Behaviour::Quick);
        drop(paused);
        let is_in_time = |lost: &Option<Duration>| lost.is_some_and(|it| it < PATIENCE / 2);
        assert!(lost.iter().all(is_in_time), "{lost:?}");
    }
    // What was lost last is renewed again, and waits end.
    let held = guards(&server, RENEWED_LEASE);
    await_renewals(&held);
    let waiting = mutex(Kind::Async, &server).block(ms(300)).acquiring("a");
    assert!(waiting.end().0.is_err());
}

#[test]
fn losses_and_failing_renewals_are_told_in_one_line_each() {
    let _turn = my_turn();
    let server = Server::start();
    let mutex = mutex(Kind::Blocking, &server).expiry(ms(1500));
    let mutex = mutex.with(|it| it.with_label("night\nly"));
    let fence = {
        let guard = mutex.acquire("two\nlines").unwrap();
        let paused = server.pause();
        assert!(guard.lost_within(PATIENCE));
        drop(paused);
        u64::from(guard.fence().unwrap()).to_string()
    };
    let key = r#"key="two\nlines""#;
    assert!(was_told(&["WARN", "renewal failed", key, "left_ms"]), "{:?}", lock(&TOLD));
    assert!(
        was_told(&["ERROR", "lost", key, r#"label="night\nly""#, &fence, "reason"]),
        "{:?}",
        lock(&TOLD)
    );
    assert!(was_told(&["redismutex_lost_total"]));
    assert!(lock(&TOLD).iter().all(|line| !line.contains("FaultDetails")), "{:?}", lock(&TOLD));
    assert!(lock(&TOLD).iter().all(|line| !line.contains('\n')), "{:?}", lock(&TOLD));
}

#[test]
fn end_of_an_outage_is_told_at_the_level_of_its_start() {
    let _turn = my_turn();
    let server = Server::start();
    let mutex = mutex(Kind::Blocking, &server).block(PATIENCE);
    server.admin().config_set("maxmemory", "1");
    let waiting = mutex.acquiring("full");
    assert!(was_told(&["WARN", "waiting after an error", "OOM"]), "{:?}", lock(&TOLD));
    server.admin().config_set("maxmemory", "0");
    waiting.end().0.unwrap().release().unwrap();
    assert!(was_told(&["WARN", "answers again", "full"]), "{:?}", lock(&TOLD));
}

/// Nobody waits for the reply to its release, which is told all the same: the numbers of locks
/// acquired and ended agree.
#[test]
fn end_of_a_dropped_guard_is_told() {
    let _turn = my_turn();
    let server = Server::start();
    for (kind, name) in [(Kind::Async, "async"), (Kind::Blocking, "blocking")] {
        let (dropped, taken) = (format!("{name} dropped"), format!("{name} taken"));
        let mutex = mutex(kind, &server);
        drop(mutex.acquire(&dropped).unwrap());
        assert!(was_told(&["DEBUG", "released", &dropped]), "{:?}", lock(&TOLD));
        let guard = mutex.acquire(&taken).unwrap();
        server.admin().del(&taken);
        drop(guard);
        assert!(
            was_told(&["ERROR", "lost", &taken, "TakenAway", "was deleted"]),
            "{:?}",
            lock(&TOLD)
        );
    }
}

fn labelled(kind: Kind, server: &Server, label: &'static str) -> TestMutex {
    mutex(kind, server).with(|it| it.with_label(label))
}

#[test]
fn gauges_count_what_waits_and_what_is_held() {
    let _turn = my_turn();
    let server = Server::start();
    for (kind, label) in [(Kind::Async, "async job"), (Kind::Blocking, "blocking job")] {
        let mutex = labelled(kind, &server, label);
        let guards = ["one", "two", "three"].map(|key| mutex.acquire(key).unwrap());
        let waiter = mutex.acquiring("one");
        assert!(shows("redismutex_held", label, 3.0) && shows("redismutex_waiting", label, 1.0));
        let [one, two, three] = guards;
        one.release().unwrap();
        drop((two, three, waiter.end().0.unwrap()));
        assert!(mutex.clone().block(ms(0)).acquire("four").is_ok_and(|it| it.release().is_ok()));
        assert!(shows("redismutex_held", label, 0.0) && shows("redismutex_waiting", label, 0.0));
        assert!(was_told(&["redismutex_hold_seconds", label]));
        assert!(was_told(&["redismutex_wait_seconds", label]));
    }
}

#[test]
fn default_label_is_in_events_but_not_in_metrics() {
    let _turn = my_turn();
    let server = Server::start();
    mutex(Kind::Blocking, &server).acquire("unnamed").unwrap().release().unwrap();
    let process = format!(":{} ", std::process::id());
    assert!(was_told(&["acquired", "unnamed", &process]));
    assert!(was_told(&["redismutex_hold_seconds \"\""]));
    let told = lock(&TOLD);
    assert!(!told.iter().any(|line| line.contains("redismutex_") && line.contains(&process)));
}

#[test]
fn cancelled_wait_is_no_longer_counted() {
    let _turn = my_turn();
    let server = Server::start();
    let TestMutex { executor, any: mutex } = labelled(Kind::Async, &server, "gives up");
    executor.block_on(async {
        let guard = mutex.acquire("held").await.unwrap();
        tokio::time::timeout(ms(300), mutex.acquire("held")).await.unwrap_err();
        guard.release().await.unwrap();
    });
    assert!(shows("redismutex_waiting", "gives up", 0.0));
}

#[test]
fn wait_that_times_out_is_in_the_histogram() {
    let _turn = my_turn();
    let server = Server::start();
    server.admin().cmd(&["SET", "taken", "other"]);
    assert!(labelled(Kind::Blocking, &server, "times out").block(ms(50)).acquire("taken").is_err());
    assert!(was_told(&["redismutex_wait_seconds", "times out"]));
}

#[test]
fn span_of_a_long_wait_tells_who_has_the_lock() {
    let _turn = my_turn();
    let server = Server::start();
    for kind in [Kind::Async, Kind::Blocking] {
        let holder = labelled(kind, &server, "nightly import").acquire("spanned").unwrap();
        let waiter = labelled(kind, &server, "hurried").acquiring("spanned");
        let fence = u64::from(holder.fence().unwrap()).to_string();
        let holder_is_named = was_told(&["notes", "holder_fence", &fence]);
        holder.release().unwrap();
        waiter.end().0.unwrap().release().unwrap();
        assert!(holder_is_named, "{:?}", lock(&TOLD));
        assert!(was_told(&["begins: acquire lock", "spanned", "hurried"]));
        assert!(was_told(&["notes", r#"holder="nightly import""#]), "{:?}", lock(&TOLD));
    }
}

/// The recorder is told after the server: others need not wait for it.
#[test]
fn slow_recorder_does_not_delay_the_next_holder() {
    let _turn = my_turn();
    let server = Server::start();
    for kind in [Kind::Async, Kind::Blocking] {
        for ends in [drop as fn(Guard), |guard| guard.release().unwrap()] {
            let guard = mutex(kind, &server).acquire("wanted").unwrap();
            set(Behaviour::HangsInCalls);
            let ending = thread::spawn(move || ends(guard));
            let is_free = within(LONG_LEASE / 2, || !server.admin().exists("wanted"));
            let was_still_told = !ending.is_finished();
            set(Behaviour::Quick);
            ending.join().unwrap();
            assert!(is_free && was_still_told);
        }
    }
}

#[test]
fn outage_of_many_waiters_has_one_warning_for_its_start_and_one_for_its_end() {
    let _turn = my_turn();
    set(Behaviour::Quick);
    let server = Server::start();
    let mutex = mutex(Kind::Blocking, &server);
    server.admin().cmd(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    thread::scope(|scope| {
        for key in ["crowd:a", "crowd:b", "crowd:c"] {
            let mutex = &mutex;
            scope.spawn(move || drop(mutex.acquire(key).unwrap()));
            assert!(was_told(&[key, "NOREPLICAS"]));
        }
        server.admin().cmd(&["CONFIG", "SET", "min-replicas-to-write", "0"]);
    });
    let told = lock(&TOLD).clone();
    let warnings: Vec<_> =
        told.iter().filter(|line| line.starts_with("WARN") && line.contains("crowd:")).collect();
    assert!(matches!(warnings[..], [_, end] if end.contains("answers again")), "{warnings:?}");
}

fn told_lines(words: &[&str]) -> Vec<String> {
    let has_all = |line: &&String| words.iter().all(|it| line.contains(it));
    lock(&TOLD).iter().filter(has_all).cloned().collect()
}

#[test]
fn server_that_evicts_is_told_once_under_a_target_of_its_own() {
    let _turn = my_turn();
    set(Behaviour::Quick);
    let server = Server::start();
    server.admin().config_set("maxmemory", "100mb");
    server.admin().config_set("maxmemory-policy", "volatile-lru");
    drop(guards(&server, LONG_LEASE));
    let lines = told_lines(&["noeviction"]);
    assert_eq!(lines.len(), 1, "{lines:?}");
    assert!(lines[0].starts_with("WARN redismutex::eviction "), "{lines:?}");
}

#[test]
fn holder_with_one_connection_is_told_of_maxclients_once() {
    let _turn = my_turn();
    set(Behaviour::Quick);
    let server = Server::start();
    let admin = server.admin();
    admin.config_set("maxclients", "2");
    let mutex = mutex(Kind::Blocking, &server).expiry(RENEWED_LEASE);
    let held = [mutex.acquire("one connection").unwrap()];
    (0..4).for_each(|_| await_renewals(&held));
    assert!(was_told(&["WARN", "one connection", "renewal failed", "maxclients"]));
    let lines = told_lines(&["WARN", "one connection"]);
    assert!(lines.len() <= 2, "{lines:?}");
}

#[test]
fn refused_login_and_uneven_urls_of_a_quorum_are_each_told_once() {
    let _turn = my_turn();
    set(Behaviour::Quick);
    let servers = [(); 3].map(|()| Server::start());
    servers[0].admin().config_set("requirepass", "another");
    let connect = || {
        let builder = redismutex::blocking::RedisMutex::builder(servers[0].url());
        builder
            .node(servers[1].url())
            .node(servers[2].url() + "&longest_lease=50")
            .connect()
            .unwrap()
    };
    let refusal = ["WARN", "refuses the login"];
    eventually(|| {
        connect();
        !told_lines(&refusal).is_empty()
    });
    connect().acquire("uneven").unwrap().release().unwrap();
    assert_eq!(told_lines(&refusal).len(), 1);
    assert_eq!(told_lines(&["WARN", "only some URLs"]).len(), 1);
}
