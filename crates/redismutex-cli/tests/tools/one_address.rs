//! A plain URL whose server is a promoted replica, as behind the address of a managed service.

use crate::support::{
    assert_nothing_was_denied, call, doctor_without_a_trace, held, on_each_version,
    run_documented_lines, url_of,
};
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{Proxy, Server};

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
fn tools_name_the_time_that_a_move_of_the_address_adds() {
    let new = promoted();
    let _replica = Server::replica_of(&new);
    let url = format!("{}&longest_lease=10m", new.url());
    call(&url, &["doctor"]).stdout_has("moves to a promoted replica, they wait for 10s more");
    let said = call(&url, &["pause"]).code(1);
    said.stdout_has("up to 10m 10s").stdout_has("10s more than the length");
}

#[test]
fn estimate_of_a_pause_says_that_a_longer_lease_lengthens_it() {
    const NOTE: &str = "a client with a longer lease makes it longer";
    let new = promoted();
    let _replica = Server::replica_of(&new);
    call(&new.url(), &["pause"]).code(1).stdout_has("17s").stdout_has(NOTE);
    let said = call(&format!("{}&longest_lease=15", new.url()), &["pause"]).code(1);
    assert!(!said.stdout.contains(NOTE), "{said:?}");
}

#[test]
fn failover_of_long_ago_pauses_neither_a_first_lock_nor_a_rare_job() {
    let new = promoted();
    let _replica = Server::replica_of(&new);
    let proxy = Proxy::start(new.address());
    let lists = Matcher::test(|args| args.starts_with(&[b"CLIENT".to_vec(), b"LIST".to_vec()]));
    proxy.rule(Rule::when(lists).then(Action::Answer("id=1 age=80 flags=S\n")));
    for _ in 0..2 {
        assert_eq!(run(&format!("{}&longest_lease=2", proxy.url())), 0);
        assert!(!new.admin().exists("redismutex:{0}:era"));
    }
}

#[test]
fn user_without_client_list_pauses_and_is_denied_nothing() {
    let new = promoted();
    let url = url_of(&new, "app", &["~*", "&*", "+@all", "-@dangerous", "+info", "+client|info"]);
    assert_eq!(run(&url), PAUSED);
    assert_nothing_was_denied(&new);
}

#[test]
fn documented_user_pauses_after_a_promotion_and_is_denied_nothing() {
    on_each_version(|flavor| {
        let old = Server::builder().flavor(flavor).start();
        let new = Server::builder().flavor(flavor).replica_of(&old);
        new.promote();
        run_documented_lines(&new, 1);
        assert_eq!(run(&new.url().replacen("://", "://app:PASSWORD@", 1)), PAUSED);
        assert_nothing_was_denied(&new);
    });
}
