//! A client relies only on a primary that cannot have been replaced.

use redismutex::blocking::RedisMutex;
use redismutex::{AfterFailover, Error};
use redismutex_testkit::{
    LONG_LEASE, PATIENCE, PauseGuard, Proxy, Sentinels, Server, eventually, server,
};
use std::io::Write as _;
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

/// Longer than any confirmation lasts.
const CONFIRMATION: Duration = Duration::from_millis(3500);

/// Sentinels that never fail over, so that a stall of the machine replaces no primary.
fn start(builder: redismutex_testkit::sentinels::Builder) -> Sentinels {
    let sentinels = builder.replicas(2).start();
    for sentinel in sentinels.sentinels() {
        for (name, value) in [("quorum", "9"), ("down-after-milliseconds", "3000")] {
            sentinel.admin().cmd(&["SENTINEL", "SET", Sentinels::SERVICE, name, value]);
        }
    }
    sentinels
}

fn connect(sentinels: &Sentinels) -> RedisMutex {
    RedisMutex::builder(sentinels.bare_url())
        .expiry(LONG_LEASE)
        .block_time(PATIENCE)
        .connect()
        .unwrap()
}

/// Stops the replica and the Sentinel of `hosts` hosts, which looks like a partition.
fn stop(sentinels: &Sentinels, hosts: usize) -> Vec<PauseGuard<'_>> {
    let hosts = sentinels.replicas().into_iter().zip(sentinels.sentinels()).take(hosts);
    hosts.flat_map(|(replica, sentinel)| [replica.pause(), sentinel.pause()]).collect()
}

fn is_unconfirmed(error: &Error) -> bool {
    matches!(error, Error::Unavailable { cause, .. } if cause.code() == Some("UNCONFIRMED"))
}

#[test]
fn isolated_primary_grants_renews_and_hands_on_nothing() {
    let sentinels = start(Sentinels::builder());
    let (mutex, other) = (connect(&sentinels), connect(&sentinels));
    let at_once =
        RedisMutex::builder(sentinels.bare_url()).after_failover(AfterFailover::GrantAtOnce);
    let at_once = at_once.block_time(PATIENCE).connect().unwrap();
    let (guard, mut kept) = (mutex.acquire("held").unwrap(), mutex.acquire("kept").unwrap());
    let admin = sentinels.primary().admin();
    let waiter = thread::spawn(move || (other.acquire("held").unwrap(), Instant::now()));
    eventually(|| mutex.inspect("held").unwrap().waiting == 1);

    let stopped = stop(&sentinels, 2);
    eventually(|| mutex.try_acquire("free").is_err_and(|error| is_unconfirmed(&error)));
    thread::sleep(CONFIRMATION);
    let error = mutex.clone().with_block_time(CONFIRMATION).acquire("free").unwrap_err();
    assert!(error.to_string().contains("bring back the hosts that are down"), "{error}");
    eventually(|| !admin.exists("free"));
    let extension = thread::spawn(move || (kept.extend(LONG_LEASE).unwrap(), Instant::now()));
    at_once.acquire("saves work").unwrap().release().unwrap();
    guard.release().unwrap();
    thread::sleep(Duration::from_millis(300));

    let healed = Instant::now();
    drop(stopped);
    let (_guard, acquired) = waiter.join().unwrap();
    assert!(acquired > healed, "the pushed grant counted");
    assert!(extension.join().unwrap().1 > healed, "the extension counted");
}

#[test]
fn replicas_alone_or_a_sentinel_alone_confirm_the_primary() {
    thread::scope(|scope| {
        for (flavor, _) in server::available() {
            scope.spawn(move || {
                let sentinels = start(Sentinels::builder().flavor(flavor));
                let mutex = connect(&sentinels);
                let lock_despite = |_stopped: Vec<PauseGuard<'_>>| {
                    thread::sleep(CONFIRMATION);
                    mutex.acquire("key").unwrap().release().unwrap();
                };
                lock_despite(stop(&sentinels, 1));
                lock_despite(sentinels.sentinels().iter().map(Server::pause).collect());
            });
        }
    });
}

/// Sentinel lists a backup as a replica with port 0, until SENTINEL RESET.
#[test]
fn replicas_confirm_the_primary_after_a_backup() {
    let sentinels = start(Sentinels::builder());
    let mut backup = TcpStream::connect(sentinels.primary().address()).unwrap();
    backup.write_all(b"SYNC\r\n").unwrap();
    let sentinel = sentinels.sentinels()[0].admin();
    // Before Redis 7, this is refused, and the Sentinel needs up to 10 s.
    sentinel.cmd(&["SENTINEL", "DEBUG", "INFO-PERIOD", "100"]);
    eventually(|| sentinel.info("sentinel", "master0").unwrap().contains("slaves=3"));
    drop(backup);
    let mutex = connect(&sentinels).with_block_time(CONFIRMATION * 3);
    mutex.acquire("key").unwrap().release().unwrap();
    let _stopped: Vec<_> = sentinels.sentinels().iter().map(Server::pause).collect();
    thread::sleep(CONFIRMATION);
    mutex.acquire("key").unwrap().release().unwrap();
}

#[test]
fn running_client_learns_of_new_sentinels() {
    let sentinels = start(Sentinels::builder());
    let mutex = connect(&sentinels);
    mutex.acquire("key").unwrap().release().unwrap();
    sentinels.replicas()[0].kill9();
    sentinels.sentinels()[1..].iter().for_each(Server::kill9);
    let two_more = || [(); 2].map(|()| sentinels.another_sentinel());
    // The first Sentinel then hears three of seven, so only the last two confirm the primary.
    two_more().iter().for_each(Server::kill9);
    let _last = two_more();
    thread::sleep(CONFIRMATION);
    mutex.acquire("key").unwrap().release().unwrap();
}

#[test]
fn sentinels_that_refuse_their_state_stop_no_lock() {
    let sentinels = start(Sentinels::builder());
    if sentinels.primary().is_too_old("cannot deny a single subcommand") {
        return;
    }
    for sentinel in sentinels.sentinels() {
        sentinel.admin().acl_setuser("default", &["-sentinel|sentinels"]);
    }
    let mutex = connect(&sentinels);
    let _stopped = stop(&sentinels, 2);
    thread::sleep(CONFIRMATION);
    mutex.acquire("key").unwrap().release().unwrap();
}

#[test]
fn confirmation_costs_about_one_command_a_second() {
    let sentinels = start(Sentinels::builder());
    let (mutex, admin) = (connect(&sentinels), sentinels.primary().admin());
    let infos = || admin.calls("info").unwrap();
    mutex.acquire("key").unwrap().release().unwrap();
    let (before, started, mut locks) = (infos(), Instant::now(), 0);
    while started.elapsed() < CONFIRMATION || locks < 1000 {
        mutex.acquire("key").unwrap().release().unwrap();
        locks += 1;
    }
    // Each acquire script calls INFO, and so does each Sentinel every ten seconds.
    let (extra, seconds) = (infos() - before - locks, started.elapsed().as_secs());
    assert!(extra <= 2 * seconds + 20, "{extra} more in {seconds} s, for {locks} locks");
}

#[test]
fn client_follows_an_address_whose_old_primary_stays_up() {
    let old = Server::start();
    let (new, replica) = (Server::replica_of(&old), Server::replica_of(&old));
    let address = Proxy::start(old.address());
    let builder = RedisMutex::builder(address.url()).longest_lease(Duration::from_secs(5));
    let mutex = builder.acknowledged_by(1).block_time(PATIENCE).connect().unwrap();
    mutex.acquire("key").unwrap().release().unwrap();
    new.promote();
    replica.follow(&new);
    address.turn_to(new.address());
    let _guard = mutex.acquire("next").unwrap();
    assert!(new.admin().exists("redismutex:{next}:grant"));
}
