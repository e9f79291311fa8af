//! Queue entries whose id carries a block time, beside the scripts of the releases.

use crate::{
    KEY, Release, ReleasedClient, companion, current_client, pushed_fence, wait_for_waiters,
};
use redismutex_testkit::{PATIENCE, Server, eventually};
use std::time::Duration;

/// Dates the first queue entry back to 1970, so that any block time in its id is over.
fn age_first_waiter(server: &Server) {
    let (admin, queue) = (server.admin(), companion("queue"));
    let entry = admin.cmd(&["ZRANGE", &queue, "0", "0"]).parts()[0].text().unwrap();
    assert_eq!(admin.cmd(&["ZADD", &queue, "CH", "0", &entry]).int(), Some(1));
}

#[test]
fn released_scripts_pass_on_the_longest_id() {
    for release in Release::since(Release::V2_0_0A) {
        let server = Server::start();
        let released = ReleasedClient::connect(release, &server, "old");
        let current = current_client(&server).with_block_time(Duration::from_secs(99_999));
        released.acquire(None).unwrap();
        let waiter = current.clone();
        let waiter = std::thread::spawn(move || waiter.acquire(KEY).unwrap());
        wait_for_waiters(&current, 1);
        let entry =
            server.admin().cmd(&["ZRANGE", &companion("queue"), "0", "0"]).parts()[0].text();
        assert!(entry.unwrap().contains(" 9999900000000"));
        // It has looked at its place, and only a message wakes it before the lease ends.
        std::thread::sleep(Duration::from_millis(600));
        assert!(released.release());
        eventually(|| waiter.is_finished());
        waiter.join().unwrap().release().unwrap();
    }
}

#[test]
fn released_waiter_without_a_block_time_is_never_too_old_for_its_turn() {
    for release in Release::since(Release::V2_0_0A).take_while(|it| *it < Release::V2_1_0) {
        let server = Server::start();
        let guard = current_client(&server).acquire(KEY).unwrap();
        let subscriber = ReleasedClient::connect(release, &server, "old").enqueue(&server);
        age_first_waiter(&server);
        let fence = guard.fence().unwrap().0;
        guard.release().unwrap();
        assert!(pushed_fence(&subscriber) > fence);
    }
}

#[test]
fn a_current_client_skips_a_released_waiter_after_its_block_time() {
    for release in Release::since(Release::V2_1_0) {
        let server = Server::start();
        let guard = current_client(&server).acquire(KEY).unwrap();
        let [late, next] = ["late", "next"].map(|it| ReleasedClient::connect(release, &server, it));
        let (late_subscriber, next_subscriber) = (late.enqueue(&server), next.enqueue(&server));
        age_first_waiter(&server);
        let fence = guard.fence().unwrap().0;
        guard.release().unwrap();
        assert!(pushed_fence(&next_subscriber) > fence);
        assert!(!late.renew() && next.renew());

        // This hint tells the skipped waiter to ask again, in case it is alive.
        let hint = format!(" 0 0 0 4 late{KEY}");
        let message = || late_subscriber.read(PATIENCE).unwrap().parts()[2].text().unwrap();
        while !message().ends_with(&hint) {}
    }
}

#[test]
fn a_released_client_skips_a_current_waiter_after_its_block_time() {
    for release in Release::since(Release::V2_1_0) {
        let server = Server::start();
        let [holder, next] =
            ["old", "next"].map(|it| ReleasedClient::connect(release, &server, it));
        let current = current_client(&server);
        holder.acquire(None).unwrap();
        std::thread::scope(|scope| {
            let late = scope.spawn(|| current.acquire(KEY).unwrap());
            wait_for_waiters(&current, 1);
            let subscriber = next.enqueue(&server);
            age_first_waiter(&server);
            assert!(holder.release() && next.renew());
            let fence = pushed_fence(&subscriber);

            // The skipped waiter is alive, so it queues again.
            wait_for_waiters(&current, 1);
            assert!(next.release());
            assert!(late.join().unwrap().fence().unwrap().0 > fence);
        });
    }
}
