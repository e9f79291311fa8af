//! Queue entries whose id carries a block time, beside the scripts of the releases.

use crate::{
    KEY, Release, ReleasedClient, companion, current_client, pushed_fence, wait_for_waiters,
};
use redismutex_testkit::{Server, eventually};
use std::time::Duration;

#[test]
fn released_scripts_pass_on_the_longest_id() {
    for release in Release::since(Release::V91ccbe9) {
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
fn released_waiter_is_never_too_old_for_its_turn() {
    for release in Release::since(Release::V91ccbe9) {
        let server = Server::start();
        let guard = current_client(&server).acquire(KEY).unwrap();
        let subscriber = ReleasedClient::connect(release, &server, "old").enqueue(&server);
        let (admin, queue) = (server.admin(), companion("queue"));
        let entry = admin.cmd(&["ZRANGE", &queue, "0", "0"]).parts()[0].text().unwrap();
        assert_eq!(admin.cmd(&["ZADD", &queue, "CH", "0", &entry]).int(), Some(1));
        let fence = guard.fence().unwrap().0;
        guard.release().unwrap();
        assert!(pushed_fence(&subscriber) > fence);
    }
}
