//! A plain URL whose server is a promoted replica, as behind the address of a managed service.

use crate::support::{
    assert_nothing_was_denied, call, doctor_without_a_trace, held, on_each_version,
    run_documented_lines, until, url_of,
};
use redismutex_testkit::Server;

const KEY: &str = "app:1";
const PAUSED: i32 = 69;

fn run(url: &str) -> i32 {
    call(url, &["run", "--nonblock", KEY, "true"]).code
}

fn promoted() -> Server {
    let old = Server::start();
    let new = Server::replica_of(&old);
    new.promote();
    new
}

#[test]
fn new_client_pauses_at_a_promoted_replica_that_missed_a_grant() {
    let old = Server::start();
    let new = Server::replica_of(&old);
    new.fall_behind();
    let guard = held(&old, KEY, "holder");
    let _hangs = old.pause();
    new.promote();
    assert_eq!(run(&new.bare_url()), PAUSED);
    assert!(guard.is_valid());
}

#[test]
fn young_replica_does_not_prevent_the_pause_and_doctor_does_not_begin_it() {
    let new = promoted();
    let _replica = Server::replica_of(&new);
    doctor_without_a_trace(&new.url(), std::slice::from_ref(&new));
    assert_eq!(run(&format!("{}&after_failover=grant_at_once", new.url())), 0);
    assert_eq!(run(&new.url()), PAUSED);
}

#[test]
fn failover_of_long_ago_pauses_neither_a_first_lock_nor_a_rare_job() {
    let new = promoted();
    let _replica = Server::replica_of(&new);
    until("the replica is older than longest_lease", || {
        let list = new.admin().cmd(&["CLIENT", "LIST", "TYPE", "replica"]).text().unwrap();
        list.split(' ')
            .any(|field| field.strip_prefix("age=").is_some_and(|it| !"012".contains(it)))
    });
    for _ in 0..2 {
        assert_eq!(run(&format!("{}&longest_lease=2", new.url())), 0);
        assert!(!new.admin().exists("redismutex:{0}:era"));
    }
}

#[test]
fn user_without_client_list_pauses_only_with_longest_lease_and_is_denied_nothing() {
    let new = promoted();
    let url = url_of(&new, "app", &["~*", "&*", "+@all", "-@dangerous", "+info", "+client|info"]);
    assert_eq!(run(&url), 0);
    assert_eq!(run(&format!("{url}&longest_lease=60")), PAUSED);
    assert_nothing_was_denied(&new);
}

#[test]
fn documented_user_pauses_after_a_promotion_and_is_denied_nothing() {
    on_each_version(|flavor| {
        let old = Server::builder().flavor(flavor).start();
        let new = Server::builder().flavor(flavor).replica_of(&old);
        new.promote();
        run_documented_lines(&new, 1);
        // Redis 6 cannot tell a named user whether CLIENT LIST is allowed.
        let expected = if new.version().starts_with('6') { 0 } else { PAUSED };
        assert_eq!(run(&new.url().replacen("://", "://app:PASSWORD@", 1)), expected);
        assert_nothing_was_denied(&new);
    });
}
