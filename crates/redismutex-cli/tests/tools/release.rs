//! `release --force` needs a confirmation, and names the holder that it removed.

use crate::support::{Terminal, call, held, program_at, start, until};
use redismutex::blocking::RedisMutex;
use redismutex_testkit::{Proxy, Server, patient};
use std::time::Duration;

const FORCE: [&str; 4] = ["release", "--force", "--yes", "job"];

/// The `reply_timeout` outlasts a stall, but is not `PATIENCE`, because the command waits that long
/// before it removes a stray vote.
fn quorum_url(urls: [String; 3]) -> String {
    urls.map(|url| format!("{url}?reply_timeout=8")).join(" ")
}

/// A quorum whose first server has a vote.
fn quorum_with_a_stray_vote() -> ([Server; 3], String) {
    let servers = [(); 3].map(|()| Server::start());
    servers[0].admin().cmd(&["SET", "job", "stray"]);
    let urls = quorum_url(servers.each_ref().map(Server::bare_url));
    (servers, urls)
}

#[test]
fn release_by_force_is_meant_or_does_not_happen() {
    let server = Server::start();
    let url = server.url();
    let lock = held(&server, "build", "web-1:7 make");
    assert_eq!(call(&url, &["release", "build"]).code, 2, "without --force");
    let unasked = call(&url, &["release", "--force", "build"]);
    assert!(unasked.code == 2 && unasked.stderr.contains("--yes"), "{unasked:?}");
    assert!(server.admin().exists("build"));

    let done = call(&url, &["release", "--force", "--yes", "build"]);
    let done = done.code(0).stdout_is("released build, held by web-1:7 make\n");
    assert_eq!(done.stderr, "");
    assert!(!server.admin().exists("build") && lock.release().is_err());
    let nobody = call(&url, &["release", "--force", "--yes", "build"]);
    assert!(nobody.code == 1 && nobody.stdout.contains("nobody"), "{nobody:?}");
}

#[test]
fn terminal_is_told_that_the_holder_was_not_stopped() {
    let server = Server::start();
    let _lock = held(&server, "job", "web-1:7 make");
    let terminal = Terminal::call(&server.url(), &FORCE);
    terminal.shows(r#"the holder of lock "job" was not stopped"#);
}

#[test]
fn library_takes_a_stray_vote_for_no_holder() {
    let (servers, _) = quorum_with_a_stray_vote();
    let [first, second, third] = servers.each_ref().map(|it| it.url());
    let mutex = RedisMutex::builder(first).node(second).node(third).connect().unwrap();
    // The library stops at a majority that shows no holder. It may meet the vote before that.
    assert!(!mutex.release_by_force("job").unwrap());
}

#[test]
fn stray_vote_is_removed_after_confirmation() {
    let (servers, urls) = quorum_with_a_stray_vote();
    call(&urls, &["release", "--force", "job"]).code(2).stderr_has("--yes");
    assert!(servers[0].admin().exists("job"));
    call(&urls, &FORCE).code(0).stdout_has(&servers[0].bare_url());
    assert!(!servers[0].admin().exists("job"));
    assert!(servers.iter().all(|it| it.admin().keys_matching("*:era").is_empty()));
    call(&urls, &FORCE).code(1).stdout_has("nobody holds");
}

#[test]
fn stray_vote_is_removed_beside_a_far_or_a_dead_server() {
    let (servers, _) = quorum_with_a_stray_vote();
    let far = Proxy::start(servers[2].address());
    far.delay_all(Duration::from_millis(100));
    let urls = quorum_url([servers[0].bare_url(), servers[1].bare_url(), far.bare_url()]);
    call(&urls, &FORCE).code(0);
    assert!(!servers[0].admin().exists("job"));

    servers[0].admin().cmd(&["SET", "job", "stray"]);
    far.refuse();
    call(&urls, &FORCE).code(0);
    assert!(!servers[0].admin().exists("job"));
}

/// A majority answers before a new process has connected to the far server. One round trip there
/// takes longer than a quorum waits for an outvoted server, but less than `reply_timeout`.
#[test]
fn forced_release_reaches_a_far_server() {
    let servers = [(); 3].map(|()| Server::start());
    let far = Proxy::start(servers[2].address());
    far.delay_all(Duration::from_millis(700));
    let urls =
        [servers[0].bare_url(), servers[1].bare_url(), far.bare_url()].map(patient).join(" ");
    for server in &servers {
        server.admin().cmd(&["SET", "job", "token", "PX", "3600000"]);
    }
    call(&urls, &FORCE).code(0);
    assert_eq!(servers.each_ref().map(|it| it.admin().get("job")), [None, None, None]);
}

#[test]
fn vote_that_only_one_read_shows_stays() {
    let (servers, urls) = quorum_with_a_stray_vote();
    // Each read finds another token, as when clients keep trying.
    let (admin, mut round) = (servers[0].admin(), 0);
    std::thread::scope(|scope| {
        let forced = scope.spawn(|| start(program_at(&urls, &FORCE)).end());
        until("the command ends", || {
            round += 1;
            admin.cmd(&["SET", "job", &format!("try-{round}")]);
            forced.is_finished()
        });
        forced.join().unwrap().code(1);
    });
}

#[test]
#[cfg(target_os = "linux")]
fn vote_that_changes_during_the_confirmation_stays() {
    let (servers, urls) = quorum_with_a_stray_vote();
    let command = program_at(&urls, &["release", "--force", "job"]);
    let mut terminal = crate::support::Terminal::start(&command);
    terminal.shows("[y/N]");
    for server in &servers {
        server.admin().cmd(&["SET", "job", "next"]);
    }
    terminal.press(b"y\n");
    terminal.ends(1);
    assert!(servers.iter().all(|it| it.admin().exists("job")));
}
