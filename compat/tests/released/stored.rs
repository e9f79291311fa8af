//! Today's client reads the records of every stored format, which `stored.txt` has.

use crate::client::ReleasedClient;
use crate::once::PERIOD;
use crate::{ERA, KEY, UNKNOWN_FIELDS, append_unknown_fields, companion, connect, current_client};
use redismutex::blocking::{RedisMutex, interruptible};
use redismutex::unstable::pause::Primary;
use redismutex::{Error, Once};
use redismutex_core::protocol::failover::ReplicaConfirmation::NotNeeded;
use redismutex_core::protocol::failover::{EraScope, check_era};
use redismutex_testkit::{LONG_LEASE, ManualSentinel, PATIENCE, Server, eventually};
use std::time::{Duration, UNIX_EPOCH};

const LINEAGE: &str = "redismutex:{0}:lineage";
const INHERITED: &str = "redismutex:{0}:inherited";
const CUT: &str = "redismutex:{0}:cut";
const LEASES: &str = "redismutex:{0}:leases";
/// The formats that have records of their own for a lock, or for a pause of ten minutes.
const FORMATS: [&str; 7] = ["1", "2", "3", "4", "5", "6", "7"];
/// The length of the recorded failover pauses.
const PAUSE: Duration = Duration::from_secs(600);

/// The primary of `client`, once the background connection is open. That handshake has 3 s whatever
/// the `reply_timeout`, so a stall can fail it. `status` only reads.
fn primary_of(client: &RedisMutex) -> Primary {
    let primary = Primary::all(client, None).unwrap().remove(0);
    eventually(|| primary.status().is_ok());
    primary
}

fn record(format: &str, key: &str) -> Option<&'static str> {
    lines_of(format, key).next()
}

/// A string has one line, and a hash has one for each field.
fn lines_of(format: &str, key: &str) -> impl Iterator<Item = &'static str> + use<> {
    let head = format!("{format} {key} ");
    include_str!("stored.txt").lines().filter_map(move |line| line.strip_prefix(&head))
}

/// The records of `key` from the format `first` on. Prints each format, so that a failure shows it.
fn records(key: &str, first: usize) -> impl Iterator<Item = (&'static str, &'static str)> {
    FORMATS[first - 1..].iter().map(move |format| {
        println!("format {format}");
        (*format, record(format, key).unwrap())
    })
}

fn field(record: &str, index: usize) -> &str {
    record.split(' ').nth(index).unwrap()
}

fn number(record: &str, index: usize) -> u64 {
    field(record, index).parse().unwrap()
}

/// Stores the era and lineage records of `format`, as if `server` had begun their pause just now.
/// Only the server's ids and the times of the pause are replaced. Returns both as stored.
fn load_pause(server: &Server, format: &str) -> (String, Option<String>) {
    load_pause_of_age(server, format, Duration::ZERO)
}

/// As [`load_pause`], for a pause that began `age` ago.
///
/// A byte count names a replication id by its last 16 digits, so those are replaced too.
fn load_pause_of_age(server: &Server, format: &str, age: Duration) -> (String, Option<String>) {
    let (admin, era) = (server.admin(), record(format, "era").unwrap());
    let time = admin.cmd(&["TIME"]);
    let [seconds, micros] = [0, 1].map(|it| number(&time.parts()[it].text().unwrap(), 0));
    let seconds = seconds - age.as_secs();
    // The last digits of its start mark a pause as the wait at a young server.
    let is_wait = field(era, 2).ends_with("999999");
    let since = if is_wait { seconds * 1_000_000 - 1 } else { seconds * 1_000_000 + micros };
    let over = since + number(era, 1) - number(era, 2);
    let mut replaced = vec![
        (field(era, 0), server.history()),
        (&field(era, 0)[24..], server.history()[24..].to_owned()),
        (field(era, 1), over.to_string()),
        (field(era, 2), since.to_string()),
    ];
    let lineage = record(format, "lineage");
    if let Some(lineage) = lineage {
        replaced.push((field(lineage, 1), admin.info("server", "run_id").unwrap()));
        if field(lineage, 3) == "failover" {
            let then = &field(lineage, 2)[..40];
            let now = admin.info("replication", "master_replid2").unwrap();
            replaced.extend([(then, now.clone()), (&then[24..], now[24..].to_owned())]);
        }
    }
    let store = |key, record: &str| {
        let record = replaced.iter().fold(record.to_owned(), |it, (old, new)| it.replace(old, new));
        admin.cmd(&["SET", key, &record]);
        record
    };
    (store(ERA, era), lineage.map(|it| store(LINEAGE, it)))
}

#[test]
fn grant_record_gives_the_holder_its_fence_and_label() {
    for (_, grant) in records("grant", 1) {
        let server = Server::start();
        let (admin, current) = (server.admin(), current_client(&server));
        admin.cmd(&["SET", &companion("grant"), grant]);
        admin.cmd(&["SET", KEY, "token", "PX", &LONG_LEASE.as_millis().to_string()]);

        let holder = current.holder(KEY).unwrap().unwrap();
        assert_eq!(holder.label.as_deref(), Some("nightly job"));
        assert_eq!(holder.fence.map(u64::from), Some(number(grant, 0)));
        admin.del(KEY);
        assert!(current.acquire(KEY).unwrap().fence().unwrap().0 > number(grant, 0));
    }
}

#[test]
fn last_run_keeps_its_fields_and_its_period_from_running_again() {
    for (_, stored) in records("last", 2) {
        let server = Server::start();
        // The run is moved into the present period. Like a lasting record, it has no expiry.
        let now = UNIX_EPOCH.elapsed().unwrap().as_millis();
        let due = now - now % PERIOD.as_millis();
        let stored = &stored.replacen(field(stored, 0), &due.to_string(), 1);
        server.admin().cmd(&["SET", &companion("last"), stored]);

        let Once::Done { last, .. } = current_client(&server).once(KEY, PERIOD).unwrap() else {
            panic!("it ran again")
        };
        let time = |index| UNIX_EPOCH + Duration::from_millis(number(stored, index));
        assert_eq!((last.due, last.started, last.ended), (time(0), time(1), Some(time(2))));
        assert_eq!((last.tries, last.exit_code), (2, Some(3)));
        assert_eq!(last.label.as_deref(), Some("nightly job"));
    }
}

#[test]
fn stored_result_is_not_computed_again() {
    for (_, result) in records("result", 3) {
        let server = Server::start();
        server.admin().cmd(&["SET", &companion("result"), result]);
        let read = current_client(&server).get_or_compute(KEY, LONG_LEASE, || "computed again");
        assert_eq!(read.unwrap(), b"42 is the result");
    }
}

#[test]
fn failover_pause_goes_on_with_all_that_its_records_say() {
    for (format, _) in records("era", 2) {
        let server = promoted_server();
        let (admin, sentinel) = (server.admin(), ManualSentinel::start(server.address()));
        let (era, lineage) = load_pause(&server, format);
        let current = connect(sentinel.url());

        // The client writes both records again from what it has read, which gives them an expiry.
        eventually(|| {
            assert!(matches!(current.try_acquire(KEY), Err(Error::Unavailable { .. })));
            admin.pttl(ERA) > 0 && admin.pttl(LINEAGE) > 0
        });
        assert_eq!(admin.get(ERA).unwrap(), era);
        let status = primary_of(&current).status().unwrap();
        assert!(status.left > PAUSE / 2 && status.length == Some(PAUSE), "{status:?}");

        let Some(lineage) = lineage else { continue };
        assert_eq!(format!("{:?}", status.cause), "Some(Failover)");
        assert_eq!((status.setter.as_deref(), status.is_provable), (Some("web 1"), true));
        // The third field is a list, in which the server's own byte count is read anew.
        let own_count = format!("#{}=", &field(&era, 0)[24..]);
        let rewritten = admin.get(LINEAGE).unwrap();
        let items: Vec<_> = field(&rewritten, 2).split(',').collect();
        for item in field(&lineage, 2).split(',').filter(|it| !it.starts_with(&own_count)) {
            assert!(items.contains(&item), "{item} is not in {rewritten}");
        }
        assert_eq!(rewritten.replacen(field(&rewritten, 2), field(&lineage, 2), 1), lineage);
    }
}

#[test]
fn short_pause_is_obeyed_and_made_full() {
    let server = Server::start();
    // The pause lasts for 3 s, so a stall can end it before the client comes.
    eventually(|| {
        load_pause(&server, "6-short");
        let error = current_client(&server).try_acquire(KEY).err();
        error.and_then(|it| it.retry_after()).is_some_and(|left| left > PAUSE / 2)
    });
    assert_eq!(ReleasedClient::connect(&server, "old").acquire(None), None);
}

/// A server that was a replica, as the pauses of a promotion need it.
fn promoted_server() -> Server {
    let former = Server::start();
    let server = Server::replica_of(&former);
    server.promote();
    server
}

#[test]
fn padded_length_is_read_as_the_longest_lease() {
    for format in ["7-padded", "7-address"] {
        let server = Server::start();
        load_pause(&server, format);
        let status = primary_of(&current_client(&server)).status().unwrap();
        assert!(status.left > PAUSE / 2 && status.length == Some(PAUSE), "{format}: {status:?}");
    }
}

#[test]
fn padded_length_is_written_again_without_its_padding_and_keeps_its_end() {
    for format in ["7-padded", "7-address", "7-rewritten"] {
        let server = promoted_server();
        let (era, _) = load_pause(&server, format);
        meet_stored_pause(&server, &current_client(&server));
        let unpadded = format!("{} {} {} 600000 1", field(&era, 0), field(&era, 1), field(&era, 2));
        assert_eq!(server.admin().get(ERA), Some(unpadded), "{format}");

        ReleasedClient::connect(&server, "old");
        assert_eq!(field(&server.admin().get(ERA).unwrap(), 1), field(&era, 1), "{format}");
    }
}

/// Lets `client` be refused until it has written the era record again, which gives that an expiry.
fn meet_stored_pause(server: &Server, client: &RedisMutex) {
    eventually(|| {
        assert!(matches!(client.try_acquire(KEY), Err(Error::Unavailable { .. })));
        server.admin().pttl(ERA) > 0
    });
}

#[test]
fn recorded_wait_goes_on_as_a_wait() {
    let server = Server::start();
    let (admin, sentinel) = (server.admin(), ManualSentinel::start(server.address()));
    let (era, _) = load_pause(&server, "7-young");
    let current = connect(sentinel.url());

    // A failover pause would fail this call at once.
    let is_rewritten = move || admin.pttl(ERA) > 0;
    let tried = interruptible(is_rewritten, || current.try_acquire(KEY));
    assert!(matches!(tried, Err(Error::Interrupted)), "{tried:?}");
    assert_eq!(server.admin().get(ERA), Some(era));
}

/// A slot has the pause of its node, which a proof has ended since. Only `inherited` shows that the
/// slot has no pause of its own. Returns the rest of the slot's pause in ms.
fn pause_of_slot_after_proof(inherited: Option<&str>) -> i64 {
    let server = Server::start();
    let (era, _) = load_pause(&server, "7-slot");
    let (history, since) = (field(&era, 0), field(&era, 2));
    if let Some(stored) = inherited {
        let moved = stored.replace(field(stored, 0), history).replace(field(stored, 1), since);
        server.admin().cmd(&["SET", INHERITED, &moved]);
    }
    let command = check_era(ERA.as_bytes(), PAUSE, "", NotNeeded, EraScope::Server);
    let script = std::str::from_utf8(&command[1]).unwrap();
    let call = ["EVAL", script, "1", ERA, "600000", "", "-", "current", "slot"];
    // The node is pristine again, and its pause from `since` is lifted.
    let node = [history, "1000000000000000", "2", "", since];
    server.admin().cmd(&[&call[..], &node].concat()).parts()[1].int().unwrap()
}

#[test]
fn inherited_record_lets_a_proof_end_the_pause_of_a_slot() {
    assert!(pause_of_slot_after_proof(None) > 0);
    assert_eq!(pause_of_slot_after_proof(record("7-slot", "inherited")), 0);
}

/// A primary whose replica has gone, and which so can have a cut record.
fn primary_without_its_replica() -> Server {
    let server = Server::start();
    drop(Server::replica_of(&server));
    eventually(|| server.admin().info("replication", "connected_slaves").unwrap() == "0");
    server
}

/// The cut record of `format`, under the replication id of `server`.
fn cut_record(server: &Server, format: &str) -> String {
    let record = record(format, "cut").unwrap();
    record.replace(field(record, 0), &server.history())
}

fn store_cut_record(server: &Server, record: &str) {
    server.admin().cmd(&["SET", CUT, record, "EX", "3600"]);
}

#[test]
fn cut_record_stops_locks_under_its_replication_id_until_it_is_ended() {
    let server = primary_without_its_replica();
    store_cut_record(&server, record("7", "cut").unwrap());
    current_client(&server).acquire(KEY).unwrap().release().unwrap();

    store_cut_record(&server, &cut_record(&server, "7"));
    let current = current_client(&server);
    let error = current.try_acquire(KEY).unwrap_err();
    assert!(error.to_string().contains("cut off from 2 replicas"), "{error}");
    let primary = primary_of(&current);
    assert!(primary.stop().unwrap().is_some());

    // The client has its own copy by now, so a record that it cannot read would not end the stop.
    store_cut_record(&server, &cut_record(&server, "7-ended"));
    current.acquire(KEY).unwrap().release().unwrap();
    assert!(primary.stop().unwrap().is_none());
    server.admin().del(CUT);
    primary.end_stop().unwrap();
    assert_eq!(server.admin().get(CUT), Some(cut_record(&server, "7-ended")));
}

/// A client with `acknowledged_by=0` does not read the record, and so goes on locking.
#[test]
fn released_and_current_clients_exclude_each_other_beside_a_cut_record() {
    let server = primary_without_its_replica();
    let (released, current) = (ReleasedClient::connect(&server, "old"), current_client(&server));
    let guard = current.acquire(KEY).unwrap();
    store_cut_record(&server, &cut_record(&server, "7"));
    assert_eq!(released.acquire(None), None);
    guard.release().unwrap();

    assert!(released.acquire(None).is_some());
    let stopped = current_client(&server);
    assert!(stopped.try_acquire("free").is_err());
    assert!(stopped.try_acquire(KEY).unwrap().is_none());
    assert!(released.renew() && released.release());
    assert_eq!(server.admin().get(CUT), Some(cut_record(&server, "7")));
}

#[test]
fn running_pause_with_unknown_fields_stays_a_pause_and_keeps_them() {
    for has_sentinel in [false, true] {
        let server = Server::start();
        let sentinel = ManualSentinel::start(server.address());
        load_pause(&server, "7-slot");
        let era = append_unknown_fields(&server, ERA);
        let current = connect(if has_sentinel { sentinel.url() } else { server.url() });

        meet_stored_pause(&server, &current);
        assert_eq!(server.admin().get(ERA), Some(era));
        assert!(current.inspect(KEY).unwrap().settles.is_some_and(|left| left > PAUSE / 2));
        let status = primary_of(&current).status().unwrap();
        assert!(status.left > PAUSE / 2 && status.length == Some(PAUSE), "{status:?}");
    }
}

#[test]
fn operator_keeps_the_unknown_fields_of_an_era_record() {
    let server = Server::start();
    load_pause(&server, "7-slot");
    append_unknown_fields(&server, ERA);
    let current = current_client(&server);
    let (admin, primary) = (server.admin(), primary_of(&current));

    assert!(primary.end_pause(&primary.status().unwrap()).unwrap());
    let ended = admin.get(ERA).unwrap();
    assert!(ended.ends_with(&format!(" 1000000000000000 600000 1{UNKNOWN_FIELDS}")), "{ended}");

    assert!(primary.set_length(&primary.status().unwrap(), 2 * PAUSE).unwrap());
    let longer = admin.get(ERA).unwrap();
    assert!(longer.ends_with(&format!(" 1200000 1{UNKNOWN_FIELDS}")), "{longer}");
    current.acquire(KEY).unwrap().release().unwrap();
}

#[test]
fn inherited_record_with_unknown_fields_still_lets_a_proof_end_the_pause() {
    let inherited = record("7-slot", "inherited").unwrap().to_owned() + UNKNOWN_FIELDS;
    assert_eq!(pause_of_slot_after_proof(Some(&inherited)), 0);
}

#[test]
fn cut_record_with_unknown_fields_stops_locks_and_keeps_them_when_it_is_ended() {
    let server = primary_without_its_replica();
    store_cut_record(&server, &(cut_record(&server, "7") + UNKNOWN_FIELDS));
    let current = current_client(&server);
    let error = current.try_acquire(KEY).unwrap_err();
    assert!(error.to_string().contains("cut off from 2 replicas"), "{error}");
    let primary = primary_of(&current);
    assert!(primary.stop().unwrap().is_some());

    primary.end_stop().unwrap();
    assert_eq!(server.admin().get(CUT), Some(cut_record(&server, "7-ended") + UNKNOWN_FIELDS));
    current.acquire(KEY).unwrap().release().unwrap();
    assert!(primary.stop().unwrap().is_none());

    // The fields of another replication id say nothing about this one.
    store_cut_record(&server, &(record("7", "cut").unwrap().to_owned() + UNKNOWN_FIELDS));
    primary.end_stop().unwrap();
    assert_eq!(server.admin().get(CUT), Some(cut_record(&server, "7-ended")));
}

/// Stores the records of format 8, as if their pause had begun just over 7 s ago. All times of the
/// hash move with the pause. Returns the hash's fields as stored.
fn load_pause_with_open_keys(server: &Server) -> Vec<(&'static str, String)> {
    let then = record("8", "era").unwrap();
    let (now, _) = load_pause_of_age(server, "8", Duration::from_secs(8));
    let moved = |word: &str| match word.parse::<u64>() {
        Ok(time_us) if word.len() == 16 => {
            (time_us + number(&now, 2) - number(then, 2)).to_string()
        }
        _ => word.replace(field(then, 0), field(&now, 0)),
    };
    let store = |line: &'static str| {
        let (name, value) = line.split_once(' ').unwrap();
        let value = value.split(' ').map(moved).collect::<Vec<_>>().join(" ");
        server.admin().cmd(&["HSET", LEASES, name, &value]);
        (name, value)
    };
    lines_of("8", "leases").map(store).collect()
}

/// A client with the default lease, which declares nothing.
fn default_client(server: &Server) -> RedisMutex {
    RedisMutex::builder(server.url()).reply_timeout(PATIENCE).connect().unwrap()
}

#[test]
fn declared_lease_keeps_only_its_own_family_in_the_pause() {
    let server = Server::start();
    let (admin, stored) = (server.admin(), load_pause_with_open_keys(&server));
    let (era, current) = (admin.get(ERA), default_client(&server));

    current.try_acquire("invoice:8").unwrap().unwrap().release().unwrap();
    assert!(current.try_acquire("report:8").unwrap_err().retry_after().is_some());
    let status = primary_of(&current).status().unwrap();
    assert_eq!(status.length, Some(Duration::from_secs(60)));
    assert!(status.first_keys_left.is_zero() && !status.left.is_zero(), "{status:?}");

    // The client has written the records again, which gives them an expiry.
    assert!(admin.pttl(LEASES) > 0);
    assert_eq!(admin.get(ERA), era);
    for (name, value) in stored {
        assert_eq!(admin.cmd(&["HGET", LEASES, name]).text(), Some(value), "{name}");
    }
}

#[test]
fn released_client_waits_for_the_whole_pause_beside_a_key_that_has_opened() {
    let server = Server::start();
    load_pause_with_open_keys(&server);
    let (released, current) = (ReleasedClient::connect(&server, "old"), default_client(&server));
    assert_eq!(released.acquire(None), None);

    let guard = current.try_acquire(KEY).unwrap().unwrap();
    assert_eq!(released.acquire(None), None);
    assert!(!released.renew() && !released.release());
    guard.release().unwrap();

    assert!(released.check_era("").1 > 0);
    assert_eq!(released.acquire(None), None);
    current.try_acquire(KEY).unwrap().unwrap().release().unwrap();
}

#[test]
fn released_holder_keeps_a_key_that_has_opened() {
    let server = Server::start();
    let released = ReleasedClient::connect(&server, "old");
    let fence = released.acquire(None).unwrap();
    load_pause_with_open_keys(&server);
    let current = default_client(&server);

    assert!(current.try_acquire(KEY).unwrap().is_none());
    assert!(released.renew() && released.release());
    assert!(current.try_acquire(KEY).unwrap().unwrap().fence().unwrap().0 > fence);
    assert!(released.check_era("").1 > 0);
}
