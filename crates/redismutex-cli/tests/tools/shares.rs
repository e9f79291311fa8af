//! The subcommands that look at locks, on semaphores and read locks.

use crate::support::{ERA_RULE, LEASES_RULE, acl_advice, call, client, level, told, url_of};
use redismutex::blocking::Guard;
use redismutex_testkit::Server;
use serde_json::{Value, json};
use std::time::Duration;

/// Two holders of `api`, which use three of five permits. The older one has the longer lease.
fn two_holders(server: &Server) -> [Guard; 2] {
    [("heavy", 2, 600), ("light", 1, 60)].map(|(label, permits, expiry)| {
        let mutex = client(server, label).with_expiry(Duration::from_secs(expiry));
        mutex.with_limit(5).with_permits(permits).acquire("api").unwrap()
    })
}

#[test]
fn ls_and_inspect_show_each_holder_and_no_companion_key() {
    let server = Server::start();
    let (url, guards) = (server.url(), two_holders(&server));
    server.admin().cmd(&["SET", "redismutex:{api}:result", "computed"]);
    for args in [&["ls", "--json"][..], &["ls", "--json", "*"], &["inspect", "--json", "api"]] {
        let out = call(&url, args).stdout;
        assert_eq!(out.lines().count(), 1, "{out}");
        assert!(!out.contains("~share") && !out.contains("~group"), "{out}");
        let lock: Value = serde_json::from_str(&out).unwrap();
        let shares = &lock["shares"];
        assert_eq!(json!([shares["count"], shares["permits"], shares["limit"]]), json!([2, 3, 5]));
        for (at, label, permits) in [(0, "heavy", 2), (1, "light", 1)] {
            let (holder, fence) = (&shares["holders"][at], guards[at].fence().unwrap().0);
            let found = json!([holder["label"], holder["permits"], holder["fence"]]);
            assert_eq!(found, json!([label, permits, fence]), "{out}");
        }
        let held_ms = lock.get("held_ms").unwrap_or(&lock["holder"]["held_ms"]);
        assert_eq!(held_ms, &shares["holders"][0]["held_ms"], "{out}");
    }
    assert_eq!(told(&call(&url, &["ls", "--json"]).stdout), ["listed"]);
    let text = call(&url, &["inspect", "api"]).stdout;
    for part in ["3 of 5 permits", "1.  heavy", "2 permits", "2.  light"] {
        assert!(text.contains(part), "no {part}:\n{text}");
    }
}

#[test]
fn release_takes_one_share_by_its_token_and_all_by_force() {
    let server = Server::start();
    let (url, [heavy, light]) = (server.url(), two_holders(&server));
    let third = client(&server, "third").with_limit(5).acquire("api").unwrap();
    assert_eq!(call(&url, &["release", "api", "--value", third.value()]).code, 0);
    let output = call(&url, &["release", "--force", "--yes", "api"]);
    assert_eq!(
        output.stdout, "released api, held by heavy and 1 more (3 of 5 permits)\n",
        "{output:?}"
    );
    assert_eq!(call(&url, &["wait", "-w", "0", "api"]).code, 0);
    let _newcomers = two_holders(&server);
    for guard in [heavy, light, third] {
        assert!(matches!(guard.release(), Err(redismutex::Error::Lost { .. })));
    }
}

#[test]
fn doctor_names_the_rules_that_shares_need() {
    let server = Server::start();
    let rules = [
        "~app:*",
        "~redismutex:{app:*",
        crate::support::TAGS_RULE,
        ERA_RULE,
        LEASES_RULE,
        "&redismutex:*",
        "+@all",
        "-@dangerous",
        "+info",
    ];
    let doctor = |rules: &[&str]| call(&url_of(&server, "app", rules), &["doctor", "app:*"]);
    assert_eq!(level(&doctor(&rules).code(0), "shares"), "ok");
    // The declaration of leases needs the same commands, and its row is a remedy.
    let refused = doctor(&[&rules[..], &["-@hash"]].concat()).code(1);
    assert_eq!(level(&refused, "shares"), "warning");
    let advice = acl_advice(&refused, "app").concat();
    assert!(["+hdel", "+hget", "+hset"].iter().all(|it| advice.contains(it)), "{refused:?}");
    assert_eq!(server.admin().keys_matching("*doctor*"), [""; 0]);
}
