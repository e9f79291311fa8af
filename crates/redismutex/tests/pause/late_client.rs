//! The first client comes long after a promotion. `cargo xtask slow failovers --rules` has more
//! cases.

#[path = "../support/late_client.rs"]
mod stage;

use stage::{LONG_AGO, Migration, assert_full_pause, client, first_client_is_not_paused};

#[test]
fn promotion_of_long_ago_starts_no_pause() {
    first_client_is_not_paused(client, LONG_AGO);
}

#[test]
fn copy_that_was_promoted_long_ago_pauses_when_the_sentinel_names_it() {
    let migration = Migration::prepare(client, LONG_AGO);
    client(migration.sentinel.url()).connect().unwrap().acquire("key").unwrap().leak();
    migration.switch();
    assert_full_pause(client(migration.sentinel.url()));
}
