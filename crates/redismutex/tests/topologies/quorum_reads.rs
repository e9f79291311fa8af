//! What a read and a forced release make of every combination of three servers' answers.

use crate::builder;
use crate::quorum::{start, urls};
use redismutex::{Error, Inspection};
use redismutex_core::quorum::InspectGoal;
use redismutex_testkit::{BEYOND_PATIENCE, PATIENCE, Server};
use std::time::{Instant, SystemTime};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Shows {
    Token,
    Rival,
    Free,
    Paused,
    Nothing,
}
use Shows::{Free, Nothing, Paused, Rival, Token};

/// The servers are alike, so their order does not matter.
fn combinations() -> impl Iterator<Item = [Shows; 3]> {
    let all = (0..125).map(|code| [code / 25, code / 5 % 5, code % 5]).filter(|it| it.is_sorted());
    all.map(|it| it.map(|at| [Token, Rival, Free, Paused, Nothing][at]))
}

fn arrange(server: &Server, key: &str, shows: Shows) {
    let admin = server.admin();
    let history = admin.info("replication", "master_replid").unwrap();
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_micros();
    let over = since + if shows == Paused { BEYOND_PATIENCE.as_micros() } else { 0 };
    let era = format!("{history} {over} {since} {} 1", BEYOND_PATIENCE.as_millis());
    admin.cmd(&["SET", "redismutex:{0}:era", &era]);
    if matches!(shows, Token | Rival) {
        admin.cmd(&["SET", key, &format!("{shows:?}")]);
    }
}

fn shown(read: Result<Inspection, Error>) -> Shows {
    match read {
        Ok(Inspection { holder: Some(holder), .. }) if holder.value == "Token" => Token,
        Ok(Inspection { holder: Some(_), .. }) => Rival,
        Ok(Inspection { settles: Some(_), .. }) => Paused,
        Ok(_) => Free,
        Err(Error::Unavailable { .. }) => Nothing,
        Err(error) => panic!("{error:?}"),
    }
}

#[test]
fn silent_server_is_not_awaited_if_the_others_agree_or_show_a_holder() {
    let servers = start(3);
    let mutex = builder(&urls(&servers)).reply_timeout(BEYOND_PATIENCE).connect().unwrap();
    let (_silent, begun) = (servers[2].pause(), Instant::now());
    assert_eq!(shown(mutex.inspect("key")), Free);
    for server in &servers[..2] {
        arrange(server, "key", Token);
        assert_eq!(shown(mutex.inspect("key")), Token);
        assert!(mutex.try_acquire("key").unwrap().is_none());
    }
    assert!(begun.elapsed() < PATIENCE);
}

#[test]
fn forced_release_ends_if_a_minority_keeps_the_lock() {
    let servers = start(3);
    if servers[0].is_too_old("lets scripts write despite min-replicas-to-write") {
        return;
    }
    servers.iter().zip([Token, Paused, Paused]).for_each(|(it, shows)| arrange(it, "key", shows));
    servers[0].admin().config_set("min-replicas-to-write", "1");
    let error = builder(&urls(&servers)).connect().unwrap().release_by_force("key").unwrap_err();
    assert!(error.to_string().contains("accepts writes"), "{error}");
}

mod timed {
    use super::*;
    use redismutex::blocking::RedisMutex;
    use std::thread;

    fn check(mutex: &RedisMutex, key: &str, case: [Shows; 3]) {
        let count = |shows| case.iter().filter(|it| **it == shows).count();
        let holders: &[Shows] = match [Token, Rival, Free, Nothing].map(count) {
            [.., 2 | 3] => &[Nothing],
            [_, _, 2 | 3, _] => &[Free],
            [0, 0, ..] => &[Paused],
            [1, 1, ..] => &[Token, Rival],
            [ours, others, ..] if ours > others => &[Token],
            _ => &[Rival],
        };
        let owned = match count(Token) {
            2.. => Some(true),
            ours => (ours + count(Nothing) < 2).then_some(false),
        };
        let undisputed = owned.or((count(Token) + count(Nothing) < 3).then_some(false));
        let owns = |goal: fn(_) -> InspectGoal| {
            let shown = shown(mutex.inspect_for(key.as_bytes(), goal("Token".into())));
            (shown != Nothing).then_some(shown == Token)
        };
        thread::scope(|scope| {
            scope.spawn(|| assert_eq!(owns(InspectGoal::Owner), owned, "{key}"));
            scope.spawn(|| assert_eq!(owns(InspectGoal::UndisputedOwner), undisputed, "{key}"));
            // On a busy machine, a split read can end before its last reply.
            assert!((0..3).any(|_| holders.contains(&shown(mutex.inspect(key)))), "{key}");
        });
        match mutex.release_by_force(key) {
            Ok(was_held) => assert_eq!(was_held, count(Token).max(count(Rival)) > 1, "{key}"),
            Err(error) => assert!(count(Nothing) > 0, "{key}: {error}"),
        }
    }

    #[test]
    fn reads_and_forced_release_decide_in_every_combination() {
        let [plain, paused, silent] = [(); 3].map(|()| start(3));
        let prepare = |case: [Shows; 3]| {
            let key = format!("{case:?}");
            let urls = [0, 1, 2].map(|at| {
                let server = match case[at] {
                    Paused => &paused[at],
                    Nothing => &silent[at],
                    Token | Rival | Free => &plain[at],
                };
                arrange(server, &key, case[at]);
                server.bare_url()
            });
            (crate::impatient(&urls).connect().unwrap(), key, case)
        };
        let cases: Vec<_> = combinations().map(prepare).collect();
        let _stopped: Vec<_> = silent.iter().map(Server::pause).collect();
        thread::scope(|scope| {
            for (mutex, key, case) in &cases {
                scope.spawn(|| check(mutex, key, *case));
            }
        });
    }
}
