//! The label of a mutex that sets none.

use super::connect;
use redismutex::blocking::RedisMutex;
use redismutex_testkit::Server;
use std::time::Duration;

#[test]
fn holder_is_named_by_host_process_and_program_unless_it_opts_out() {
    let server = Server::start();
    let label = |mutex: RedisMutex| mutex.with("k", |_| mutex.holder("k").unwrap().unwrap().label);
    let program = std::env::current_exe().unwrap();
    let end = format!(":{} {}", std::process::id(), program.file_name().unwrap().display());
    let default = label(connect(&server.url())).unwrap().unwrap();
    assert!(default.ends_with(&end) && default.len() > end.len(), "{default}");
    assert_eq!(label(connect(&server.url()).with_label("")).unwrap(), None);
}

/// docs/guides/shares.md states this cost.
#[test]
fn label_costs_a_share_in_a_group_one_command() {
    let server = Server::start();
    let admin = server.admin();
    // A reading of the replicas may travel with any acquire. `calls` sees the INFO before it.
    let besides_info = || admin.commands_processed() + 1 - admin.calls("info").unwrap();
    let commands = |mutex: &RedisMutex, key: &str, others: usize| {
        let _others: Vec<_> = (0..others).map(|_| mutex.acquire(key).unwrap()).collect();
        // The first round loads the scripts and forms the group.
        mutex.with(key, |_| ()).unwrap();
        // A share that begins in the same millisecond as the others does not move the group's end,
        // which saves five commands.
        std::thread::sleep(Duration::from_millis(5));
        let before = besides_info();
        mutex.with(key, |_| ()).unwrap();
        besides_info() - before
    };
    // With this lease, no renewal is counted.
    let labelled = connect(&server.url()).with_limit(5).with_expiry(Duration::from_secs(3600));
    let unlabelled = labelled.clone().with_label("");
    for (others, extra) in [(0, 0), (2, 1)] {
        let (with, without) =
            (commands(&labelled, "a", others), commands(&unlabelled, "b", others));
        println!("beside {others} holders: {with} commands with a label, {without} without");
        assert_eq!(with, without + extra);
    }
}
