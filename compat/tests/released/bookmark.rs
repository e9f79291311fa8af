//! The bookmark of a long queue must not hide a second process from the scripts of another version.

use crate::{KEY, Release, ReleasedClient, companion, current_client, wait_for_waiters};
use redismutex_testkit::{Admin, PATIENCE, Reply, Server, eventually};
use std::time::Duration;

/// A holder cuts its lease from `LONG` to `SHORT`, which sends a hint to two processes.
const LONG: Duration = Duration::from_secs(60);
const SHORT: Duration = Duration::from_secs(30);

/// Queues 30 waiters of one process before `ticket`, and 30 after it. Returns their subscriber.
fn crowd_around(release: Release, server: &Server, ticket: u64) -> Admin {
    let crowd = ReleasedClient::connect(release, server, "crowd");
    let subscriber = crowd.subscribe(server);
    for (id, other) in (1..).zip(ticket - 30..=ticket + 30).filter(|(_, it)| *it != ticket) {
        crowd.requeue(id, other);
    }
    subscriber
}

fn read_bookmark(admin: &Admin) -> Reply {
    admin.cmd(&["ZSCORE", &companion("seen"), "~bookmark"])
}

fn score(reply: &Reply) -> u64 {
    // A server may print a score with an exponent.
    reply.text().unwrap().parse::<f64>().unwrap().to_string().parse().unwrap()
}

fn wait_for_hint(subscriber: &Admin) {
    let hint = format!(" 0 0 {} ", SHORT.as_millis());
    while !subscriber.read(PATIENCE).unwrap().parts()[2].text().unwrap().contains(&hint) {}
}

/// 2.2.0 lowers the bookmark. Earlier releases void it, by shortening the queue's TTL.
#[test]
fn a_current_holder_finds_a_released_waiter_that_returns_below_the_bookmark() {
    for release in Release::since(Release::V2_0_0B) {
        // The scripts compare a ticket with the time as text, so it needs as many digits.
        let (server, ticket) = (Server::start(), 1_700_000_000_000_000);
        let mut guard = current_client(&server).acquire(KEY).unwrap();
        let mut shorten = || [LONG, SHORT].map(|lease| guard.extend(lease).unwrap());
        let _crowd = crowd_around(release, &server, ticket);
        shorten();
        assert!(score(&read_bookmark(&server.admin())) > ticket);

        let waiter = ReleasedClient::connect(release, &server, "amid");
        let subscriber = waiter.subscribe(&server);
        waiter.requeue(1, ticket);
        shorten();
        wait_for_hint(&subscriber);
    }
}

#[test]
fn a_released_holder_finds_a_current_waiter_that_returns_below_the_bookmark() {
    for release in Release::since(Release::V2_2_0) {
        let server = Server::start();
        let holder = ReleasedClient::connect(release, &server, "old");
        let shorten = || [LONG, SHORT].map(|lease| holder.extend(lease));
        let (admin, queue) = (&holder.connection, companion("queue"));
        holder.acquire(None).unwrap();
        let current = current_client(&server);
        let waiter = current.clone();
        let waiter = std::thread::spawn(move || waiter.acquire(KEY).unwrap());
        wait_for_waiters(&current, 1);
        let token = current.inspect(KEY).unwrap().waiters.remove(0).value;
        let first = admin.cmd(&["ZRANGE", &queue, "0", "0", "WITHSCORES"]);
        let (entry, ticket) = (first.parts()[0].text().unwrap(), score(&first.parts()[1]));
        let [channel, id] = [3, 4].map(|field| entry.split(' ').nth(field).unwrap());
        let crowd = crowd_around(release, &server, ticket);

        // MULTI keeps the waiter from returning before the bookmark has passed its ticket.
        admin.cmd(&["MULTI"]);
        admin.cmd(&["ZREM", &queue, &entry]);
        shorten();
        read_bookmark(admin);
        assert!(score(admin.cmd(&["EXEC"]).parts().last().unwrap()) > ticket);
        let ask_again = format!("{id} 0 0 0 {} {token}{KEY}", token.len());
        admin.cmd(&["PUBLISH", channel, &ask_again]);
        wait_for_waiters(&current, 61);

        let subscriber = server.admin();
        subscriber.cmd(&["SUBSCRIBE", channel]);
        shorten();
        wait_for_hint(&subscriber);
        drop(crowd);
        let listeners = || admin.cmd(&["PUBSUB", "NUMSUB", "redismutex:crowd"]).parts()[1].int();
        eventually(|| listeners() == Some(0));
        assert!(holder.release());
        waiter.join().unwrap().release().unwrap();
    }
}
