//! A lease cannot be renewed, reaches `max_hold` or is taken away, and its holder is told.

use crate::support::{
    Bench, Guard, Kind, Mutex, RENEWED_LEASE, extend_requests, ms, on_both_apis, renewals,
};
use redismutex::Error;
use redismutex_testkit::proxy::{Action, Direction, Rule};
use redismutex_testkit::{LONG_LEASE, PATIENCE, Server};
use std::thread;
use std::time::{Duration, Instant};

on_both_apis! {
    holder_whose_renewals_are_lost_knows_before_another_holds
    one_failed_renewal_is_survived
    holder_survives_a_killed_connection
    holder_behind_a_black_hole_knows_before_another_holds
    holder_of_a_stopped_server_knows_when_the_lease_ends
    holder_learns_that_the_server_forgot_everything
    loss_is_reported_early_after_a_broken_connection
    a_renewal_that_is_answered_late_counts_from_its_sending
    a_slow_network_loses_no_lease_to_a_forgotten_script
    holder_survives_a_restart_that_keeps_the_data
    extend_never_makes_a_key_that_is_gone
    token_that_is_only_a_prefix_is_not_ours
    extend_whose_reply_comes_after_the_lease_proves_nothing
    renewal_whose_reply_comes_after_the_lease_proves_nothing
    lost_comes_at_max_hold_when_the_server_is_out_of_reach
    nothing_is_renewed_after_max_hold
}

/// Watches a guard whose lease cannot be renewed any more, while another client tries to get the
/// key.
fn assert_knows_first(bench: &Bench, guard: &Guard) {
    let (server, since) = (&bench.server, Instant::now());
    thread::scope(|scope| {
        let other = scope.spawn(move || {
            let admin = server.admin();
            while admin.cmd(&["SET", "k", "other", "NX", "PX", "60000"]).text().is_none() {
                assert!(since.elapsed() < PATIENCE, "the key is never free");
                thread::sleep(ms(1));
            }
            // First, before the clock goes on.
            guard.is_valid()
        });
        assert!(guard.lost_within(PATIENCE), "the loss is never told");
        assert!(!other.join().unwrap(), "two hold it");
    });
    assert!(!guard.is_valid());
    assert_eq!(guard.remaining(), Duration::ZERO);
}

fn holder_whose_renewals_are_lost_knows_before_another_holds(kind: Kind) {
    for action in [Action::DropRequest, Action::DropReply, Action::CloseBefore] {
        let bench = Bench::new(kind);
        let guard = bench.mutex().expiry(ms(1000)).acquire("k").unwrap();
        bench.proxy.rule(Rule::when(extend_requests()).then(action));
        assert_knows_first(&bench, &guard);
        let outcome = guard.release();
        let is_error = matches!(outcome, Err(Error::Lost { .. } | Error::Unavailable { .. }));
        assert!(is_error, "{action:?}: {outcome:?}");
        assert_eq!(bench.admin.get("k").as_deref(), Some("other"), "{action:?}");
    }
}

fn one_failed_renewal_is_survived(kind: Kind) {
    let actions = [Action::CloseBefore, Action::ResetAfterForward, Action::TruncateReply(1)];
    let survive = |action| {
        let bench = Bench::new(kind);
        let mutex = bench.mutex().expiry(RENEWED_LEASE);
        let failed = bench.proxy.rule(Rule::when(extend_requests()).nth(1).then(action));
        let guard = mutex.acquire("k").unwrap();
        guard.await_renewal();
        // The renewal's copy may succeed before the proxy has the reply that it breaks.
        assert!(failed.wait_fired(PATIENCE), "{action:?}");
        guard.release().unwrap();
    };
    thread::scope(|scope| {
        actions.into_iter().for_each(|it| drop(scope.spawn(move || survive(it))));
    });
}

fn holder_survives_a_killed_connection(kind: Kind) {
    let bench = Bench::new(kind);
    let guard = bench.mutex().expiry(RENEWED_LEASE).acquire("k").unwrap();
    for _ in 0..2 {
        bench.admin.kill_clients();
        guard.await_renewal();
    }
    assert!(guard.is_valid());
    guard.release().unwrap();
    assert!(!bench.admin.exists("k"));
}

fn holder_behind_a_black_hole_knows_before_another_holds(kind: Kind) {
    for direction in [Direction::ToServer, Direction::ToClient] {
        let bench = Bench::new(kind);
        let guard = bench.mutex().expiry(ms(1000)).acquire("k").unwrap();
        bench.proxy.blackhole(direction);
        assert_knows_first(&bench, &guard);
        bench.proxy.heal();
    }
}

fn holder_of_a_stopped_server_knows_when_the_lease_ends(kind: Kind) {
    let bench = Bench::new(kind);
    let guard = bench.mutex().expiry(ms(800)).acquire("k").unwrap();
    let paused = bench.server.pause();
    assert!(guard.lost_within(PATIENCE), "while the server still stands");
    assert!(!guard.is_valid());
    // Past the server's own end of the lease too.
    thread::sleep(ms(300));
    paused.resume();
    assert!(!guard.is_valid(), "lost is lost, whatever late replies say");
    let outcome = guard.release();
    assert!(matches!(outcome, Err(Error::Lost { .. })), "{outcome:?}");
    assert!(bench.is_released("k"));
}

fn a_renewal_that_is_answered_late_counts_from_its_sending(kind: Kind) {
    let bench = Bench::new(kind);
    let guard = bench.mutex().expiry(RENEWED_LEASE).acquire("k").unwrap();
    // Sooner than it is taken for lost.
    let late = Rule::when(renewals()).then(Action::DelayReply(ms(150)));
    let late = bench.proxy.rule(late);
    let mut until = None;
    // Goes on for a while after the late reply has come.
    while until.is_none_or(|until| Instant::now() < until) {
        if late.fired() > 0 {
            until.get_or_insert(Instant::now() + ms(600));
        }
        assert!(guard.is_valid());
        let on_server = || ms(u64::try_from(bench.admin.pttl("k")).unwrap());
        let (before, asked, remaining, after) =
            (on_server(), Instant::now(), guard.remaining(), on_server());
        // A renewal may run between two looks, and its TTL runs down until the last one.
        let most = before.max(after + asked.elapsed()) + ms(30);
        assert!(remaining <= most, "{remaining:?} of {most:?}");
        thread::sleep(ms(5));
    }
    assert!(guard.is_valid());
    guard.release().unwrap();
}

/// The answer takes longer than half of what a renewal waits, and the server does not have the
/// script.
fn a_slow_network_loses_no_lease_to_a_forgotten_script(kind: Kind) {
    let bench = Bench::new(kind);
    let guard = bench.mutex().expiry(RENEWED_LEASE).acquire("k").unwrap();
    bench.proxy.rule(Rule::when(extend_requests()).then(Action::DelayReply(ms(750))));
    for _ in 0..2 {
        bench.admin.script_flush();
        guard.await_renewal();
    }
    guard.release().unwrap();
}

/// Otherwise the holder would keep its lock after a restart without data.
fn grants_at_once(bench: &Bench, kind: Kind) -> Mutex {
    Mutex::new(kind, format!("{}&after_restart=grant_at_once", bench.proxy.url())).patient()
}

fn loss_is_reported_early_after_a_broken_connection(kind: Kind) {
    let bench = Bench::new(kind);
    let guard = grants_at_once(&bench, kind).acquire("k").unwrap();
    bench.server.restart();
    assert!(guard.lost_within(LONG_LEASE / 4), "the next renewal is due after 20 s");
}

fn holder_learns_that_the_server_forgot_everything(kind: Kind) {
    let bench = Bench::new(kind);
    let mutex = || grants_at_once(&bench, kind);
    let guard = mutex().expiry(RENEWED_LEASE).acquire("k").unwrap();
    let waiter = mutex().acquiring("k");
    bench.queued("k", 1);
    bench.server.kill9();
    thread::sleep(ms(300));
    bench.server.restart();
    assert!(guard.lost_within(PATIENCE));
    let next = waiter.end().0.unwrap();
    let outcome = guard.release();
    assert!(matches!(outcome, Err(Error::Lost { .. })), "{outcome:?}");
    assert_eq!(bench.server.admin().get("k").as_deref(), Some(next.value()));
    next.release().unwrap();
}

fn holder_survives_a_restart_that_keeps_the_data(kind: Kind) {
    let bench = Bench::on(kind, Server::builder().persist(true).start());
    let mutex = bench.mutex().expiry(RENEWED_LEASE);
    let guard = mutex.acquire("k").unwrap();
    let waiter = mutex.acquiring("k");
    bench.queued("k", 1);
    bench.server.kill9();
    thread::sleep(ms(300));
    bench.server.restart();
    guard.await_renewal();
    assert!(guard.is_valid());
    let released = Instant::now();
    guard.release().unwrap();
    let (next, wait) = waiter.guard_after(released);
    assert!(wait < PATIENCE / 2, "{wait:?}: it queues again after the restart");
    next.release().unwrap();
}

fn extend_never_makes_a_key_that_is_gone(kind: Kind) {
    let bench = Bench::new(kind);
    let mutex = bench.mutex().expiry(ms(300)).no_renewal();
    let mut expired = mutex.acquire("k").unwrap();
    assert!(bench.is_released("k"));
    let outcome = expired.extend(ms(60_000));
    assert!(matches!(outcome, Err(Error::Lost { .. })), "{outcome:?}");
    assert!(!bench.admin.exists("k"));

    let mut deleted = bench.mutex().acquire("k").unwrap();
    bench.admin.del("k");
    let outcome = deleted.extend(ms(60_000));
    assert!(matches!(outcome, Err(Error::Lost { .. })), "{outcome:?}");
    assert!(!bench.admin.exists("k"));
    assert!(!deleted.is_valid());
}

fn token_that_is_only_a_prefix_is_not_ours(kind: Kind) {
    let bench = Bench::new(kind);
    let token = |guard: &Guard| guard.value().to_owned();
    let like: [fn(String) -> String; 3] =
        [|it| it[..it.len() - 1].to_owned(), |it| it + "0", |it| it.to_uppercase() + "\0"];
    for change in like {
        let mut guard = bench.mutex().acquire("k").unwrap();
        let foreign = change(token(&guard));
        bench.admin.cmd(&["SET", "k", &foreign, "PX", "60000"]);
        let outcome = guard.extend(ms(90_000));
        assert!(matches!(outcome, Err(Error::Lost { .. })), "{outcome:?}");
        let outcome = guard.release();
        assert!(matches!(outcome, Err(Error::Lost { .. })), "{outcome:?}");
        assert_eq!(bench.admin.get("k"), Some(foreign));
        assert!(bench.admin.pttl("k") <= 60_000);
        bench.admin.del("k");
    }
}

fn extend_whose_reply_comes_after_the_lease_proves_nothing(kind: Kind) {
    let bench = Bench::new(kind);
    let mutex = bench.mutex().expiry(ms(500)).no_renewal();
    let mut guard = mutex.acquire("k").unwrap();
    let late = Rule::when(extend_requests()).then(Action::HoldReply);
    bench.proxy.rule(late);
    let outcome = guard.extend(ms(700));
    assert!(outcome.is_err());
    assert!(!guard.is_valid());
    assert!(guard.lost_within(PATIENCE));
}

fn renewal_whose_reply_comes_after_the_lease_proves_nothing(kind: Kind) {
    let bench = Bench::new(kind);
    let guard = bench.mutex().expiry(ms(600)).acquire("k").unwrap();
    let late = Rule::when(extend_requests()).then(Action::DelayReply(ms(700)));
    bench.proxy.rule(late);
    assert!(guard.lost_within(PATIENCE), "by the clock, not by a reply");
    thread::sleep(ms(500));
    assert!(!guard.is_valid(), "lost is lost, whatever late replies say");
}

fn lost_comes_at_max_hold_when_the_server_is_out_of_reach(kind: Kind) {
    let bench = Bench::new(kind);
    let hold = ms(1200);
    let mutex = bench.mutex().with(|it| it.with_max_hold(hold));
    let guard = mutex.acquire("k").unwrap();
    assert!(guard.remaining() <= hold);
    let begun = Instant::now();
    bench.proxy.blackhole(Direction::Both);
    assert!(guard.lost_within(PATIENCE) && !guard.is_valid());
    assert!(begun.elapsed() < LONG_LEASE / 2, "{:?}", begun.elapsed());
    bench.proxy.heal();
    let error = guard.release().unwrap_err();
    assert!(error.to_string().contains("max_hold"), "{error}");
}

fn nothing_is_renewed_after_max_hold(kind: Kind) {
    let bench = Bench::new(kind);
    let hold = ms(2500);
    let mutex = bench.mutex().expiry(ms(1800));
    let mutex = mutex.with(|it| it.with_max_hold(hold));
    let guard = mutex.acquire("k").unwrap();
    assert!(guard.lost_within(PATIENCE));
    let before = bench.proxy.requests_matching(&renewals());
    assert!(bench.admin.pttl("k") <= 1000, "the server keeps it for longer");
    thread::sleep(ms(700));
    assert_eq!(bench.proxy.requests_matching(&renewals()), before);
    assert!(matches!(guard.release(), Err(Error::Lost { .. })));
}
