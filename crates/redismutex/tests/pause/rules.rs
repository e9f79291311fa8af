//! What each script does after a failover.

use crate::scripts::{
    LONGEST, Pair, acquire, acquiring, checks_era, granted, is_to_pause_first, left, release,
    restores, shows,
};
use redismutex_core::protocol::era_of;
use redismutex_core::protocol::failover::{
    ERA, EraReport, EraScope, Lineage, PauseKind, ReplicaConfirmation, Vote, check_era,
};
use redismutex_testkit::server::Profile;
use redismutex_testkit::{Flavor, Reply, Server, eventually};
use std::time::{Duration, Instant};

/// The pause of a server that has restarted counts from its start.
fn young() -> Server {
    Server::builder().young().start()
}

#[test]
fn new_deployment_grants_at_once() {
    let server = young();
    assert!(is_to_pause_first(&acquire(&server, "a")));
    assert!(!server.admin().exists("key"));
    assert_eq!(checks_era(&server, LONGEST, "").1, 0);
    granted(&acquire(&server, "a"));
    assert_eq!(release(&server, "a"), Some(1));
}

/// The first holder of all took its lock just before the failover.
#[test]
fn promoted_server_pauses_though_nobody_knew_the_old_one() {
    let pair = Pair::new();
    pair.new.fall_behind();
    assert_eq!(checks_era(&pair.old, LONGEST, "").1, 0);
    granted(&acquire(&pair.old, "a"));
    let new = pair.fail_over();
    assert!(checks_era(new, LONGEST, "").1 > 500_000);
    assert!(acquire(new, "b").text().is_none());
}

#[test]
fn each_kind_of_server_pauses_and_restores() {
    for flavor in [Flavor::Redis62, Flavor::Valkey91] {
        if flavor.find_or_say("each_kind_of_server_pauses_and_restores").is_none() {
            continue;
        }
        let server = Server::builder().young().flavor(flavor).start();
        let (history, pause_ms) = checks_era(&server, LONGEST, "another history");
        assert!(pause_ms > 500_000 && left(&acquire(&server, "next")) > 500_000, "{flavor:?}");
        assert_eq!(restores(&server, "holder", 5, &history), Some(1), "{flavor:?}");
        assert_eq!(release(&server, "holder"), Some(1), "{flavor:?}");
        assert_eq!(server.admin().get("key").as_deref(), Some("next"), "{flavor:?}");
    }
}

/// It cannot know that the server forgot anything, but heeds those who do.
#[test]
fn user_without_info_waits_for_what_others_found_out() {
    let server = young();
    let _ = server.url_as(Profile::Managed);
    let managed = server.admin();
    managed.cmd(&["AUTH", "managed", "secret"]);
    assert!(managed.cmd(&["INFO"]).is_error());
    let said = managed.cmd(&check_era(
        ERA,
        LONGEST,
        "another history",
        ReplicaConfirmation::NotNeeded,
        EraScope::Server,
    ));
    assert_eq!(said.parts()[0].text().as_deref(), Some(""), "{said:?}");
    granted(&managed.cmd(&acquiring("a")));
    server.admin().del("key");
    checks_era(&server, LONGEST, "another history");
    assert!(left(&managed.cmd(&acquiring("a"))) > 500_000);
}

/// It gives the server a new history, and makes it forget the one before.
#[test]
fn first_replica_ends_no_pause() {
    let server = young();
    let (history, left) = checks_era(&server, LONGEST, "another history");
    assert!(left > 500_000);
    let replica = Server::replica_of(&server);
    replica.wait_until_linked(&server);
    let (now, left) = checks_era(&server, LONGEST, "");
    assert!(now != history && left > 500_000, "{left}");
}

/// The data was lost, and the server did not restart.
#[test]
fn server_that_lost_its_data_while_it_ran_pauses() {
    let server = young();
    let (history, _) = checks_era(&server, LONGEST, "");
    server.admin().cmd(&["FLUSHALL"]);
    assert!(checks_era(&server, LONGEST, &history).1 > 500_000);
}

/// The era record that the replica has says "resumed", but it is about another history.
#[test]
fn promoted_server_pauses_though_its_record_had() {
    let pair = Pair::new();
    let (before, _) = checks_era(&pair.old, Duration::from_millis(1), "");
    granted(&acquire(&pair.old, "a"));
    pair.new.wait_until_linked(&pair.old);
    let era = || pair.new.admin().get(std::str::from_utf8(ERA).unwrap());
    eventually(|| era().is_some_and(|it| it.starts_with(&before)));
    pair.new.fall_behind();
    assert_eq!(release(&pair.old, "a"), Some(1));
    let forgotten = granted(&acquire(&pair.old, "b"));
    let new = pair.fail_over();
    new.admin().del("key");
    assert!(is_to_pause_first(&acquire(new, "c")), "nobody has asked it yet");
    let (after, pause_ms) = checks_era(new, LONGEST, &before);
    assert!(after != before && pause_ms > 500_000, "{pause_ms}");
    assert!(left(&acquire(new, "c")) > 500_000);
    // Nothing is granted, not even to the token that an old record names.
    new.admin().cmd(&["SET", "key", "c", "PX", "600000"]);
    assert!(left(&acquire(new, "c")) > 500_000);
    new.admin().del("key");
    // The holder that was forgotten comes back, but only with what the server said since.
    assert_eq!(restores(new, "b", forgotten, &before), Some(0));
    assert_eq!(restores(new, "b", forgotten, &after), Some(1));
    assert_eq!(new.admin().get("key").as_deref(), Some("b"));
    // It has shown itself: its lock is handed on at once.
    assert_eq!(release(new, "b"), Some(1));
    assert_eq!(new.admin().get("key").as_deref(), Some("c"), "it waited");
}

#[test]
fn holder_who_released_does_not_come_back() {
    let pair = Pair::new();
    checks_era(&pair.old, LONGEST, "");
    let fence = granted(&acquire(&pair.old, "a"));
    eventually(|| pair.new.admin().exists("key"));
    let new = pair.fail_over();
    let (history, _) = checks_era(new, LONGEST, "");
    assert!(acquire(new, "waiter").int().is_some_and(|busy| busy < 0), "it waits for the holder");
    assert_eq!(release(new, "a"), Some(1));
    assert!(!new.admin().exists("key"), "nobody gets it before the server has resumed");
    assert_eq!(restores(new, "a", fence, &history), Some(0), "a late request of its own");
    assert!(!new.admin().exists("key"));
}

#[test]
fn holder_takes_the_place_of_an_earlier_one_only() {
    let pair = Pair::new();
    checks_era(&pair.old, LONGEST, "");
    let earlier = granted(&acquire(&pair.old, "earlier"));
    eventually(|| pair.new.admin().exists("key"));
    let new = pair.fail_over();
    let (history, _) = checks_era(new, LONGEST, "");
    assert_eq!(restores(new, "before that", earlier - 1, &history), Some(0));
    assert_eq!(restores(new, "later", earlier + 1, &history), Some(1));
    assert_eq!(restores(new, "earlier", earlier, &history), Some(0));
    assert_eq!(new.admin().get("key").as_deref(), Some("later"));
    new.admin().cmd(&["SET", "key", "foreign"]);
    assert_eq!(restores(new, "later", earlier + 1, &history), Some(0));
}

/// The lock was handed to a waiter that polls, which nobody believes in before its next poll.
#[test]
fn holder_takes_the_place_of_a_waiter_that_polls() {
    let server = young();
    checks_era(&server, LONGEST, "");
    let earlier = granted(&acquire(&server, "earlier"));
    assert!(acquire(&server, "polls").int().is_some_and(|busy| busy < 0));
    assert_eq!(release(&server, "earlier"), Some(1));
    assert_eq!(server.admin().get("key").as_deref(), Some("polls"));
    let (history, pause_ms) = checks_era(&server, LONGEST, "another history");
    assert!(pause_ms > 500_000, "{pause_ms}");
    assert_eq!(restores(&server, "earlier", earlier, &history), Some(0), "it has released");
    assert_eq!(restores(&server, "later", earlier + 1, &history), Some(1));
    assert_eq!(server.admin().get("key").as_deref(), Some("later"));
}

/// The next holder may count it with the votes that it gets once the lock is free elsewhere.
#[test]
fn vote_that_was_given_is_not_taken_back() {
    let server = young();
    checks_era(&server, LONGEST, "");
    let fence = granted(&acquire(&server, "next"));
    let (history, _) = checks_era(&server, LONGEST, "another history");
    assert_eq!(
        shows(&server, "holder elsewhere", fence + 1, &history, Vote::OneOfSeveral),
        Some(0)
    );
    assert_eq!(server.admin().get("key").as_deref(), Some("next"));
}

/// It may have forgotten a vote that still counts for somebody else.
#[test]
fn voter_pauses_though_a_holder_has_shown_itself() {
    let server = young();
    let (history, _) = checks_era(&server, LONGEST, "another history");
    assert_eq!(shows(&server, "holder", 5, &history, Vote::OneOfSeveral), Some(1));
    assert_eq!(release(&server, "holder"), Some(1));
    assert!(left(&acquire(&server, "next")) > 500_000);
}

#[test]
fn server_without_data_pauses_for_those_who_knew_it() {
    let server = young();
    let (before, _) = checks_era(&server, LONGEST, "");
    let fence = granted(&acquire(&server, "a"));
    server.restart_empty();
    assert!(is_to_pause_first(&acquire(&server, "b")));
    // A client that is new here knows of nothing that could be forgotten. The next one does.
    assert_eq!(checks_era(&server, LONGEST, "").1, 0);
    let (after, pause_ms) = checks_era(&server, LONGEST, &before);
    assert!(pause_ms > 500_000, "{pause_ms}");
    left(&acquire(&server, "b"));
    assert_eq!(restores(&server, "a", fence, &after), Some(1));
    assert_eq!(release(&server, "a"), Some(1));
    assert_eq!(server.admin().get("key").as_deref(), Some("b"));
}

#[test]
fn pause_ends_with_the_longest_lease() {
    let server = young();
    let longest = Duration::from_millis(300);
    // For a client that knows this history, the pause begins now. For others it begins at the
    // server's start, and may be over.
    let history = server.history();
    let (begun, (_, pause_ms)) = (Instant::now(), checks_era(&server, longest, &history));
    assert!((1..=301).contains(&pause_ms), "{pause_ms}");
    eventually(|| matches!(acquire(&server, "a"), Reply::Bulk(_)));
    assert!(begun.elapsed() >= longest);
    // Once it is over, it does not begin again for a client that comes late.
    assert_eq!(checks_era(&server, longest, "another history").1, 0);
}

#[test]
fn longer_lease_lengthens_the_pause_under_way() {
    let server = young();
    checks_era(&server, Duration::from_secs(60), "another history");
    assert!(checks_era(&server, LONGEST, "").1 > 500_000);
    assert!(checks_era(&server, Duration::from_secs(60), "").1 > 500_000, "never shorter");
}

/// The primary before may still grant what is given back here.
#[test]
fn holder_shows_itself_for_good_only_once_replicas_confirm_the_history() {
    let server = young();
    let ask = |confirmed| {
        let reply = server.admin().cmd(&check_era(ERA, LONGEST, "", confirmed, EraScope::Server));
        reply.parts()[0].text().unwrap()
    };
    let history = ask(ReplicaConfirmation::NotYet);
    assert_eq!(restores(&server, "holder", 5, &history), Some(1));
    assert_eq!(release(&server, "holder"), Some(1));
    ask(ReplicaConfirmation::By(&history));
    assert!(left(&acquire(&server, "next")) > 500_000);
}

/// A slot of a cluster may go to another server, which grants its locks and forgets that, and come
/// back.
#[test]
fn holder_that_showed_itself_counts_for_that_pause_only() {
    let server = young();
    let (history, _) = checks_era(&server, LONGEST, "another history");
    assert_eq!(restores(&server, "holder", 5, &history), Some(1));
    assert_eq!(release(&server, "holder"), Some(1));
    let elsewhere = format!("{} 0 0 600000 1", "f".repeat(40));
    server.admin().cmd(&["SET", std::str::from_utf8(ERA).unwrap(), &elsewhere]);
    checks_era(&server, LONGEST, "");
    assert!(left(&acquire(&server, "next")) > 500_000);
}

#[test]
fn lock_that_was_taken_away_while_the_server_pauses_stays_so() {
    let server = young();
    let (history, _) = checks_era(&server, LONGEST, "another history");
    assert_eq!(restores(&server, "holder", 5, &history), Some(1));
    server.admin().del("key");
    assert_eq!(restores(&server, "holder", 5, &history), Some(0), "the holder is told");
    assert_eq!(restores(&server, "before", 4, &history), Some(0));
    granted(&acquire(&server, "next"));
}

/// In a cluster, where each slot has a record of its own.
#[test]
fn slot_pauses_with_its_server_unless_it_came_from_one_that_had_not() {
    let pair = Pair::new();
    let ask = |server: &Server, slot: u16, known: &str, about: EraScope<'_>| {
        let reply = server.admin().cmd(&check_era(
            &era_of(slot),
            LONGEST,
            known,
            ReplicaConfirmation::NotNeeded,
            about,
        ));
        let [history, left, longest, since, state, _] = reply.parts() else { panic!("{reply:?}") };
        let [left, longest] = [left, longest].map(|it| it.int().unwrap() as u64);
        let [left, longest] = [left, longest].map(Duration::from_millis);
        let [history, since, state] = [history, since, state].map(|it| it.text().unwrap());
        let kind = match &*state {
            "0" => PauseKind::Unconfirmed,
            "1" => PauseKind::LostGrants,
            "2" => PauseKind::Pristine,
            other => panic!("unknown era state {other}"),
        };
        EraReport {
            history,
            left,
            first_keys_left: None,
            longest,
            since,
            kind,
            lineage: Lineage::default(),
        }
    };
    let [home, used, unused, moved, moved_early, confirmed] = [1, 2, 3, 4, 8, 7];
    let before = ask(&pair.old, home, "", EraScope::Server);
    assert!(ask(&pair.old, used, "", EraScope::Slot(&before)).left.is_zero(), "the cluster is new");
    let record = |slot| String::from_utf8(era_of(slot)).unwrap();
    eventually(|| pair.new.admin().exists(&record(used)));
    let new = pair.fail_over();
    let server = ask(new, home, &before.history, EraScope::Server);
    assert!(server.left > LONGEST / 2);
    // As after a day: the server has resumed.
    let since = (server.since.parse::<u64>().unwrap() - 86_400_000_000).to_string();
    let resumed = EraReport { since, ..server.clone() };
    let elsewhere = |since: &str| format!("{} {since} {since} 600000 1", "f".repeat(40));
    new.admin().cmd(&["SET", &record(moved), &elsewhere(&resumed.since)]);
    for slot in [used, unused, moved] {
        assert!(ask(new, slot, "", EraScope::Slot(&resumed)).left.is_zero(), "{slot}");
    }
    new.admin().cmd(&["SET", &record(moved_early), &elsewhere(&server.since)]);
    let paused = ask(new, moved_early, "", EraScope::Slot(&resumed)).left;
    assert!(paused > LONGEST / 2, "the server before had not resumed");
    // Nor does it help that replicas confirm the server.
    new.admin().cmd(&["SET", &record(confirmed), &elsewhere(&server.since)]);
    for by_replicas in [ReplicaConfirmation::NotYet, ReplicaConfirmation::By(&resumed.history)] {
        let about = EraScope::Slot(&resumed);
        let reply =
            new.admin().cmd(&check_era(&era_of(confirmed), LONGEST, "", by_replicas, about));
        assert!(reply.parts()[1].int().unwrap() > 500_000, "{by_replicas:?}: {reply:?}");
    }
    // What was said by another server does not count.
    assert!(!ask(new, 5, "", EraScope::Slot(&server)).left.is_zero());
    assert!(
        !ask(new, 6, "", EraScope::Slot(&before)).left.is_zero(),
        "it has taken over from another one"
    );
}

/// Until enough replicas follow it, the primary before it may still have leases acknowledged.
#[test]
fn server_begins_to_pause_once_replicas_confirm_it() {
    let server = young();
    let ask = |confirmed: ReplicaConfirmation<'_>| {
        let reply = server.admin().cmd(&check_era(ERA, LONGEST, "", confirmed, EraScope::Server));
        let [history, left, _, since, state, _] = reply.parts() else { panic!("{reply:?}") };
        assert!(left.int().unwrap() > 500_000);
        [history, since, state].map(|it| it.text().unwrap())
    };
    let [history, _, state] = ask(ReplicaConfirmation::NotYet);
    assert_eq!(state, "0");
    assert!(left(&acquire(&server, "a")) > 500_000);
    assert_eq!(ask(ReplicaConfirmation::By("another history"))[2], "0");
    let [_, since, state] = ask(ReplicaConfirmation::By(&history));
    assert_eq!(state, "1");
    assert!(left(&acquire(&server, "a")) > 500_000);
    assert_eq!(ask(ReplicaConfirmation::NotYet), [history, since, state], "once is enough");
}

#[test]
fn replica_is_not_asked_to_pause() {
    let pair = Pair::new();
    let reply = pair.new.admin().cmd(&check_era(
        ERA,
        LONGEST,
        "",
        ReplicaConfirmation::NotNeeded,
        EraScope::Server,
    ));
    assert!(matches!(&reply, Reply::Error(error) if error.contains("READONLY")), "{reply:?}");
}
