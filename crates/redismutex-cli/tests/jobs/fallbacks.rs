//! Servers that refuse a command: the job runs, and one line says what that costs.

#![cfg(target_os = "linux")]

use crate::support::{Bench, output};

#[test]
fn fallback_is_reported_once() {
    let bench = Bench::new("fallback");
    for (denied, words) in [("-time", "no fence"), ("-evalsha", "whole script"), ("-info", "twice")]
    {
        let rules = ["reset", "on", ">pw", "~*", "&*", "+@all", denied];
        bench.server.admin().acl_setuser("app", &rules);
        let mut command = bench.run(&[], &["true"]);
        command.env("REDISMUTEX_URL", format!("redis://app:pw@{}/0", bench.server.address()));
        let said = output(command).code(0).stderr_has(words);
        assert_eq!(said.stderr.lines().count(), 1, "{said:?}");
    }
}
