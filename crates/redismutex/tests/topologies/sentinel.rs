//! Failovers under Sentinels.

use crate::answered::TryUntilAnswered;
use crate::{Waiter, builder, connect, hand_on, ms, until_replicated};
use redismutex::{Error, blocking::RedisMutex};
use redismutex_testkit::{BEYOND_PATIENCE, PATIENCE, Sentinels, Server, eventually, next_renewal};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};

fn left_at(server: &Server, key: &str) -> Duration {
    ms(server.admin().pttl(key).try_into().unwrap_or(0))
}

/// When the first Sentinel tells of another primary.
fn first_switch(sentinels: &Sentinels) -> Receiver<Instant> {
    let (tell, told) = channel();
    for sentinel in sentinels.sentinels() {
        let (admin, tell) = (sentinel.admin(), tell.clone());
        admin.cmd(&["HELLO", "3"]);
        admin.cmd(&["SUBSCRIBE", "+switch-master"]);
        thread::spawn(move || admin.push(PATIENCE).map(|_| tell.send(Instant::now())));
    }
    told
}

/// The old primary goes on for ten seconds as if it had the locks.
#[test]
fn planned_failover_takes_guards_and_waiters_along() {
    let sentinels = Sentinels::start();
    let (mutex, other) = (connect(&sentinels.url()), connect(&sentinels.url()));
    let (kept, gone) = (mutex.acquire("kept").unwrap(), mutex.acquire("gone").unwrap());
    let acquired = Instant::now();
    sentinels.primary().admin().settle_raises();
    let waiter = Waiter::of(&other, "kept");
    let replica = sentinels.replicas()[0];
    for key in ["kept", "gone", "redismutex:{kept}:queue"] {
        until_replicated(replica, key);
    }
    let admin = replica.admin();
    admin.config_set("replica-read-only", "no");
    // What a replica has merely forgotten is restored (`tests/pause`).
    admin.cmd(&["SET", "gone", "another's"]);
    admin.config_set("replica-read-only", "yes");
    thread::sleep(ms(1500));
    let (told, is_renewed) = (first_switch(&sentinels), next_renewal(|| kept.remaining()));
    let lost = thread::spawn(move || gone.lost_within(PATIENCE).then(Instant::now));
    let new = sentinels.failover();
    assert_eq!(new.port(), replica.port());
    let lost = lost.join().unwrap().expect("somebody else has its key, and nobody told");
    let after = lost.saturating_duration_since(told.recv().unwrap());
    println!("the holder learned of its loss {after:?} after the Sentinels' message");
    eventually(is_renewed);
    eventually(|| left_at(new, "kept") + acquired.elapsed() > BEYOND_PATIENCE + ms(1000));
    hand_on(kept, waiter);
    assert!(!new.admin().exists("kept"));
}

/// How long after the Sentinels' message a guard has been renewed at the new primary, a waiter
/// listens there, and a holder knows that its key is another's.
fn times_after_the_message(fail: impl FnOnce(&Sentinels)) -> [Duration; 3] {
    let sentinels = Sentinels::start();
    let [mutex, other] = [(); 2].map(|()| crate::connect_impatient(&sentinels.bare_url()));
    let (kept, gone) = (mutex.acquire("kept").unwrap(), mutex.acquire("gone").unwrap());
    let waiter = Waiter::of(&other, "kept");
    let new = sentinels.replicas()[0];
    ["kept", "gone", "redismutex:{kept}:queue"].iter().for_each(|key| until_replicated(new, key));
    let admin = new.admin();
    admin.config_set("replica-read-only", "no");
    admin.cmd(&["SET", "gone", "another's"]);
    admin.config_set("replica-read-only", "yes");
    thread::sleep(ms(1500));
    let told = first_switch(&sentinels);
    let lost = thread::spawn(move || gone.lost_within(PATIENCE).then(Instant::now));
    sentinels.allow_automatic_failover();
    fail(&sentinels);
    let told = told.recv().unwrap();
    let since = |instant: Instant| instant.saturating_duration_since(told);
    let [mut renewed, mut listens] = [None; 2];
    while renewed.is_none() || listens.is_none() {
        if left_at(new, "kept") > BEYOND_PATIENCE - ms(1000) {
            renewed = renewed.or(Some(Instant::now()));
        }
        if !new.admin().cmd(&["PUBSUB", "CHANNELS", "redismutex:*"]).parts().is_empty() {
            listens = listens.or(Some(Instant::now()));
        }
        assert!(told.elapsed() < PATIENCE, "renewed {renewed:?}, listens {listens:?}");
    }
    hand_on(kept, waiter);
    [renewed.unwrap(), listens.unwrap(), lost.join().unwrap().unwrap()].map(since)
}

#[test]
#[ignore = "a measurement: nine failovers"]
fn times_to_follow_the_new_primary_are_printed() {
    let fail = |name, sentinels: &Sentinels| match name {
        "SENTINEL FAILOVER" => drop(sentinels.failover()),
        "kill -9" => sentinels.primary().kill9(),
        // It stands still until it is dropped.
        _ => std::mem::forget(sentinels.primary().pause()),
    };
    for name in ["SENTINEL FAILOVER", "kill -9", "SIGSTOP"] {
        let rounds = [(); 3].map(|()| times_after_the_message(|sentinels| fail(name, sentinels)));
        for (at, what) in ["renewed", "listening", "told of a loss"].iter().enumerate() {
            let mut times = rounds.map(|times| times[at]);
            times.sort_unstable();
            println!("{name}: {what} {times:?} after the message");
        }
    }
}

#[test]
fn stopped_primary_that_resumes_is_not_believed() {
    let sentinels = Sentinels::builder().login("app", "secret").sentinel_login("look", "word");
    let sentinels = sentinels.start();
    let with_login = |sentinel_login| {
        let url = sentinels.bare_url().replacen("://", "://app:secret@", 1);
        format!("{url}?sentinel_user=look&sentinel_password={sentinel_login}")
    };
    let refused = RedisMutex::connect(with_login("wrong")).unwrap_err();
    assert!(matches!(refused, Error::Denied { .. }), "{refused:?}");
    assert!(refused.to_string().contains("sentinel_password"), "{refused}");

    let mutex = crate::connect_impatient(&with_login("word"));
    let held = mutex.acquire("held").unwrap();
    let old = sentinels.primary();
    until_replicated(sentinels.replicas()[0], "held");
    let is_renewed = next_renewal(|| held.remaining());
    let paused = old.pause();
    let new = sentinels.replacement_of(old);
    eventually(is_renewed);
    paused.resume();
    let fresh = crate::connect_impatient(&with_login("word"));
    // The former primary would grant these at once. The new one may have forgotten grants, and
    // waits.
    for turn in 0..20 {
        for (who, mutex) in [("known", &mutex), ("fresh", &fresh)] {
            let key = format!("{who}:{turn}");
            match mutex.try_until_answered(&key) {
                Ok(guard) => assert!(guard.is_some() && new.admin().exists(&key), "{key}"),
                Err(error) => assert!(error.to_string().contains("paused for"), "{key}: {error}"),
            }
        }
        thread::sleep(ms(50));
    }
    held.release().unwrap();
}

#[test]
fn killed_primary_is_left_though_a_sentinel_is_silent() {
    let sentinels = Sentinels::start();
    let _silent = sentinels.sentinels()[0].pause();
    let begun = Instant::now();
    let [mutex, other] = [(); 2].map(|()| crate::connect_impatient(&sentinels.bare_url()));
    assert!(begun.elapsed() < PATIENCE, "{:?}", begun.elapsed());
    let held = mutex.acquire("held").unwrap();
    sentinels.primary().admin().settle_raises();
    let waiter = Waiter::of(&other, "held");
    let old = sentinels.primary();
    until_replicated(sentinels.replicas()[0], "redismutex:{held}:queue");
    old.kill9();
    let _ = sentinels.replacement_of(old);
    hand_on(held, waiter);
}

/// Three watch the service, and the URL names the one that dies.
#[test]
fn sentinels_that_the_url_does_not_name_are_found() {
    let sentinels = Sentinels::start();
    let named = &sentinels.sentinels()[0];
    let url = format!("redis+sentinel://{}/{}", named.address(), Sentinels::SERVICE);
    let (mutex, other) = (connect(&url), connect(&url));
    let held = mutex.acquire("held").unwrap();
    sentinels.primary().admin().settle_raises();
    let waiter = Waiter::of(&other, "held");
    let old = sentinels.primary();
    until_replicated(sentinels.replicas()[0], "redismutex:{held}:queue");
    named.kill9();
    old.kill9();
    let _ = sentinels.replacement_of(old);
    hand_on(held, waiter);
}

#[test]
fn replica_that_sentinels_name_is_not_asked_for_locks() {
    let (sentinels, elsewhere) = (Sentinels::start(), Server::start());
    let port = elsewhere.port().to_string();
    sentinels.servers()[0].admin().cmd(&["REPLICAOF", "127.0.0.1", &port]);
    let mutex = builder(&[sentinels.url()]).block_time(ms(500)).build().unwrap();
    let error = mutex.acquire("key").unwrap_err();
    assert!(matches!(error, Error::Unavailable { .. }), "{error:?}");
    assert!(error.to_string().contains("replica"), "{error}");
}
