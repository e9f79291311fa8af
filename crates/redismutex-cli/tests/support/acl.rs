//! Creates the ACL user that the manual recommends, and checks that it was denied nothing.

use super::CommandOutput;
use redismutex_testkit::{Flavor, Server, server};
use std::thread;

/// The rules for the keys that record the failover pause, without which `doctor` exits with 1.
pub(crate) const ERA_RULE: &str = "~redismutex:{0}:era";
pub(crate) const LINEAGE_RULE: &str = "~redismutex:{0}:lineage";
/// The rule for the companions of the keys `app:*` that have a hash tag.
pub(crate) const TAGS_RULE: &str = "~redismutex:{*}:app:*";
/// The rule for the key that remembers a primary's silent replicas.
pub(crate) const CUT_RULE: &str = "~redismutex:{0}:cut";
/// The rule for the hash in which clients declare their longer leases.
pub(crate) const LEASES_RULE: &str = "~redismutex:{0}:leases";

pub(crate) fn on_each_version(test: impl Fn(Flavor) + Sync) {
    thread::scope(|scope| {
        for (flavor, _) in server::available() {
            let (named, test) = (thread::Builder::new().name(flavor.to_string()), &test);
            named.spawn_scoped(scope, move || test(flavor)).unwrap();
        }
    });
}

/// Runs the first `count` lines. The second is for a cluster.
pub(crate) fn run_documented_lines(server: &Server, count: usize) {
    let page = include_str!("../../../../docs/operations/connecting.md");
    let mut lines = page.lines().filter(|line| line.starts_with("ACL SETUSER "));
    for _ in 0..count {
        let reply = server.admin().cmd(&lines.next().unwrap().split(' ').collect::<Vec<_>>());
        assert!(!reply.is_error(), "{reply:?}");
    }
}

pub(crate) fn assert_nothing_was_denied(server: &Server) {
    let log = server.admin().cmd(&["ACL", "LOG"]);
    assert!(log.parts().is_empty(), "{log:?}");
}

/// The rules of each `ACL SETUSER` command that `doctor` has printed for `user`.
pub(crate) fn acl_advice<'a>(doctor: &'a CommandOutput, user: &str) -> Vec<Vec<&'a str>> {
    let command = format!("ACL SETUSER {user} ");
    let rules = doctor.stdout.lines().filter_map(|line| line.split_once(&command));
    rules.map(|(_, rules)| rules.split_whitespace().collect()).collect()
}
