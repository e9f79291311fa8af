//! In generated states, the scripts of the locks reply, store and publish as in the last release.

use super::{SECOND, START};
use redismutex_core::protocol::{Gate, assemble};
use redismutex_testkit::{LoadedScript, Reply, Rng, SimulatedServer, released_script};
use std::collections::BTreeMap;

const PROTOCOL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../redismutex-core/src/protocol");

/// Each script's file, keys and arguments. `gate` stands for the keys of the failover check. A word
/// that begins with `$` is drawn, and one that ends in `?` may end the arguments.
const CALLS: &[(&str, &str, &str)] = &[
    (
        "kinds/mutex/acquire",
        "all gate",
        "$token $ms $owner $kept $entry? $window $ticket? 0? $first",
    ),
    ("kinds/mutex/acquire", "all gate", "$token $ms $owner $kept $entry $window"),
    ("kinds/mutex/release", "all gate", "$token $entry? $kept? $first?"),
    ("kinds/mutex/release", "all gate", "$token - $kept? $empty? $fence"),
    ("kinds/mutex/adopt", "all gate", "$other $ms $owner_of_other $kept $token"),
    ("kinds/mutex/extend", "all", "$token $ms $kept $end? $fence?"),
    ("kinds/mutex/renew", "lock grant", "$token $ms $kept"),
    ("kinds/mutex/inspect", "all last era", "5"),
    ("kinds/mutex/lock_only", "lock", "$verb $token $ms $end?"),
    ("kinds/mutex/acquire_batch", "all era", "$token $length $ms $kept label $entry?"),
    ("kinds/mutex/release_batch", "lock queue era", "$token $length $kept? $fence?"),
    ("kinds/mutex/renew_batch", "lock grant", "$token $length $ms $kept"),
    ("failover/restore", "all era shown", "$token $ms $owner $kept $fence $history $vote"),
    ("kinds/once/once_begin", "lock last", "$token 0 9999999999999 3 $kept $owner $ms?"),
    ("kinds/once/once_end", "lock last", "$token $vote"),
    (
        "kinds/flight/acquire",
        "all gate result",
        "$token $ms $owner $kept $entry $window $ticket? $ms",
    ),
    ("kinds/flight/store", "all result", "$token $ms result"),
    ("kinds/flight/invalidate", "all result", "$kept"),
    ("kinds/share/acquire", "all gate group", "$token $ms $owner $kept $entry? $window $ticket?"),
    ("kinds/share/acquire", "all gate group", "$token $ms $owner $kept $entry $window"),
    ("kinds/share/release", "all gate group", "$token $entry? $kept?"),
    ("kinds/share/renew", "all gate group", "$token $ms $kept 1? $end?"),
    ("kinds/share/adopt", "all gate group", "$other $ms $owner_of_other $kept $token"),
    ("kinds/share/restore", "all era shown group", "$token $ms $owner $kept $fence $history"),
    ("kinds/share/share_only", "lock", "$verb $token $ms"),
];
const CHANNELS: [&str; 5] =
    ["redismutex:a", "redismutex:a", "redismutex:{1}:b", "redismutex:dead", "-700"];
const REFUSALS: &[(&[&str], &str)] = &[
    (&["TIME"], "NOPERM"),
    (&["INFO"], "NOPERM"),
    (&["PUBSUB"], "NOPERM"),
    (&["PUBLISH", "SPUBLISH"], "NOPERM"),
    (&["HSET", "HDEL"], "NOPERM"),
    (&["SET", "ZADD", "HSET"], "OOM"),
    (&["SET", "ZADD", "ZREM", "ZPOPMIN", "DEL", "PEXPIRE"], "MISCONF"),
];
const CLIENTS: usize = 30;

fn token(kind: &str, client: usize) -> String {
    match kind {
        "share" => format!("~share:{}:{}:t{client:02}", 1 + client % 2, 3 + client % 3),
        "flight" => format!("~flight:t{client:02}"),
        _ => format!("t{client:02}"),
    }
}

fn run(server: &SimulatedServer, words: &[&str]) -> Reply {
    server.command(&words.iter().map(|it| it.as_bytes()).collect::<Vec<_>>())
}

/// The TTL and the contents of each key.
fn data(server: &SimulatedServer) -> BTreeMap<String, (Reply, Vec<Reply>)> {
    let read = |key: Vec<u8>| {
        let key = String::from_utf8(key).unwrap();
        let contents = match &*key {
            "queue" | "seen" | "shares" => {
                vec![run(server, &["ZRANGE", &key, "0", "-1", "WITHSCORES"])]
            }
            "labels" => {
                (0..CLIENTS).map(|it| run(server, &["HGET", &key, &token("share", it)])).collect()
            }
            _ => vec![run(server, &["GET", &key])],
        };
        (key.clone(), (run(server, &["PTTL", &key]), contents))
    };
    server.keys().into_iter().map(read).collect()
}

fn messages(server: &SimulatedServer) -> Vec<(String, String, bool)> {
    let text = |bytes| String::from_utf8(bytes).unwrap();
    let all = server.published().into_iter();
    all.map(|it| (text(it.channel), text(it.message), it.sharded)).collect()
}

/// Draws the words of `pattern`, often for the client that holds the lock.
fn arguments(
    pattern: &str,
    kind: &str,
    server: &SimulatedServer,
    rng: &mut Rng,
    channels: &[&str],
) -> Vec<Vec<u8>> {
    let (holder, ends) = server.peek(b"lock").unwrap_or_default();
    let holding = (0..CLIENTS).find(|it| token(kind, *it).as_bytes() == holder);
    let among = *rng.pick(&[4, CLIENTS]);
    let client = match holding {
        Some(holder) if rng.chance(0.6) => holder,
        _ => rng.below(among),
    };
    let (own, other, channel) =
        (token(kind, client), token(kind, rng.below(4)), channels[client % channels.len()]);
    let id = client % 3 * 100_000_000_000_000 + client + 1;
    let entry = |ms| format!("{ms} 90000 {} {channel} {id} {own}label", own.len());
    let recent = (server.now_ms() * 1000 + SECOND - rng.number() % (5 * SECOND)).to_string();
    let mut words = Vec::new();
    for word in pattern.split(' ') {
        if word.ends_with('?') && rng.chance(0.3) {
            break;
        }
        words.push(match word.trim_end_matches('?') {
            "$token" => own.clone(),
            "$other" => other.clone(),
            "$length" => own.len().to_string(),
            "$owner" => format!(" {} {own}label", own.len()),
            "$owner_of_other" => format!(" {} {other}", other.len()),
            "$ms" => rng.pick(&[300, 2000, 9000]).to_string(),
            "$kept" => rng.pick(&[10_000, 70_000]).to_string(),
            "$entry" => entry(*rng.pick(&[2000, 2000, 8000])),
            "$first" => entry(8000),
            "$window" => channel.strip_prefix('-').unwrap_or("0").to_owned(),
            "$ticket" | "$fence" => recent.clone(),
            "$end" => rng.pick(&[0, ends.unwrap_or(0)]).to_string(),
            "$empty" => String::new(),
            "$history" => "a".repeat(40),
            "$vote" => rng.below(4).to_string(),
            "$verb" => (*rng.pick(&["acquire", "adopt", "renew", "extend", "release", "inspect"]))
                .to_owned(),
            word => word.to_owned(),
        });
    }
    words.into_iter().map(String::into_bytes).collect()
}

/// Changes the data as time, failovers, evictions and other libraries do.
fn disturb(server: &SimulatedServer, rng: &mut Rng, now: u64) {
    if server.peek(b"era").is_none() || rng.chance(0.05) {
        let (history, over) =
            (rng.pick(&["a", "a", "a", "a", "b"]).repeat(40), now + rng.pick(&[0, 0, SECOND]));
        run(server, &["SET", "era", &format!("{history} {over} {now} 1000 {}", rng.below(2))]);
    }
    match rng.below(80) {
        0 => run(server, &["DEL", *rng.pick(&["lock", "queue", "seen", "grant", "shares"])]),
        1 => run(server, &["SET", "lock", "foreign", "PX", "500"]),
        _ => Reply::Nil,
    };
}

/// The first difference from the last release of today's scripts, after `edit`.
fn difference(edit: impl Fn(String) -> String) -> Option<String> {
    let (mut old, mut new) = (SimulatedServer::new(), SimulatedServer::new());
    let mut load = |file: &str, gate| -> [LoadedScript; 2] {
        // This script makes the check itself, once for all its locks.
        let gate = if file.ends_with("acquire_batch") { Gate::Off } else { gate };
        let text = std::fs::read_to_string(format!("{PROTOCOL}/{file}.lua")).unwrap();
        let name = ["kinds/", "mutex/", "once/", "failover/"]
            .iter()
            .fold(file, |it, folder| it.trim_start_matches(folder));
        let released = released_script(&format!("{name}.lua"), gate != Gate::Off);
        [old.load(&released), new.load(&edit(assemble(&text, gate)))]
    };
    let scripts: Vec<_> =
        CALLS.iter().map(|call| [Gate::Off, Gate::Server].map(|gate| load(call.0, gate))).collect();
    for seed in 0..200 {
        let (rng, mut now) = (&mut Rng::new(seed), START);
        let (gate, channels) = (rng.below(2), &CHANNELS[..*rng.pick(&[1, 3, 5, 5])]);
        let favourite = rng.below(CALLS.len());
        for server in [&old, &new] {
            server.renew();
            server.subscribe(CHANNELS[0].as_bytes());
            server.subscribe_sharded(CHANNELS[2].as_bytes());
        }
        for step in 0..300 {
            now = now + rng.pick(&[2000, 2000, 5000, 30_000, 400_000]) - rng.number() % 3000;
            old.set_time(now);
            new.set_time(now);
            disturb(&old, rng, now);
            new.copy_data(&old);
            let number = if rng.chance(0.3) { favourite } else { rng.below(CALLS.len()) };
            let (file, keys, pattern) = CALLS[number];
            let kind = file.split('/').nth(1).unwrap();
            let keys = keys
                .replace("all", "lock queue seen grant")
                .replace("gate", ["", "era shown"][gate]);
            let keys = keys.replace("group", "shares labels");
            let mut keys: Vec<Vec<u8>> = keys.split_whitespace().map(Into::into).collect();
            let args = arguments(pattern, kind, &old, rng, channels);
            // A batch of releases declares the grant key only if it has a retention to set.
            if file.ends_with("release_batch") && args.len() > 2 {
                keys.insert(2, b"grant".into());
            }
            let (refusal, is_primary) =
                (rng.chance(0.1).then(|| *rng.pick(REFUSALS)), rng.chance(0.98));
            let [before, after] = [0, 1].map(|side| {
                let server = [&old, &new][side];
                server.refuse(refusal);
                server.change_replication(|it| {
                    (it.is_primary, it.history) = (is_primary, "a".repeat(40));
                });
                let reply = server.run(scripts[number][gate][side], &keys, &args);
                server.refuse(None);
                server.change_replication(|it| it.is_primary = true);
                (reply, data(server), messages(server))
            });
            if before != after {
                let args = String::from_utf8(args.join(&b'|')).unwrap();
                return Some(format!(
                    "seed {seed}, step {step}: {file} {args} {refusal:?}\n{before:?}\n{after:?}"
                ));
            }
        }
    }
    None
}

#[test]
fn scripts_do_what_those_of_the_last_release_did() {
    if let Some(difference) = difference(|source| source) {
        panic!("{difference}");
    }
}

#[test]
fn comparison_finds_planted_bugs() {
    for (right, wrong) in [
        ("lasts >= expected", "true"),
        ("record_ttl - lease + left", "record_ttl"),
        ("2 * QUEUE", "QUEUE"),
    ] {
        assert!(difference(|source| source.replace(right, wrong)).is_some(), "{right}");
    }
}
