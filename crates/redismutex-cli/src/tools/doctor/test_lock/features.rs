//! Tries what needs more keys and commands than a mutex does. Locks work without any of it.

use super::steps::Tester;
use crate::exit::fault_of;
use crate::tools::doctor::advice;
use crate::tools::doctor::cure::Cure;
use crate::tools::doctor::finding::{Finding, Kind};
use crate::tools::doctor::host::TestLock;
use crate::tools::doctor::probes::commands::reason;
use redismutex::{Error, Once};
use redismutex_core::protocol::Fault;
use std::time::Duration;

/// Short, so that the record of the test run soon expires if `redismutex doctor` is killed.
const PERIOD: Duration = Duration::from_secs(60);

pub(super) fn listing(tester: &Tester<'_>) -> Finding {
    if let Err(error) = tester.mutex.inspect(tester.key) {
        return Finding::new(Kind::Slows, format!("ls, inspect and top do not work: {error}"));
    }
    let Some(Err(error)) = tester.command(&[b"SCAN", b"0", b"COUNT", b"1"]) else {
        return Finding::ok("`redismutex ls` shows who holds a lock, and who waits");
    };
    let finding = Finding::new(Kind::Slows, format!("ls and top do not work: {}", reason(&error)));
    if !fault_of(&error).is_some_and(Fault::is_acl_denial) {
        return finding;
    }
    let cure = advice::acl(Some(tester.host), &tester.host.evidence.user.name, &["+scan"]);
    // Only the row `acl` states rules, so that those are all that locks need.
    finding.with_hint("allow this user +scan").with_cures([Cure { statement: None, ..cure }])
}

/// Takes two permits of the test lock.
pub(super) fn shares(tester: &Tester<'_>, test_lock: TestLock) -> Finding {
    const BROKEN: &str = "semaphores and read locks do not work";
    if tester.host.evidence.is_quorum() {
        return Finding::new(
            Kind::Limit,
            "a quorum has no semaphores, read locks or single flight",
        );
    }
    if test_lock == TestLock::FellBack {
        let text =
            "semaphores, read locks and single flight need scripts and redismutex's own keys";
        return Finding::new(Kind::Slows, text).with_hint("see the check scripting");
    }
    let (problem, cause) = match labelled_holders(tester) {
        Ok(Some(2)) => return Finding::ok("semaphores and read locks work"),
        Ok(Some(_)) => {
            ("the holders of a semaphore have no labels", "HSET or HGET is refused".into())
        }
        Ok(None) => (BROKEN, "a second holder is refused".into()),
        Err(error) => (BROKEN, error.to_string()),
    };
    Finding::new(Kind::Slows, format!("{problem}: {}", tester.remedy_or(&cause)))
}

/// How many of two holders the server lists with their label. `None` if it did not admit both.
fn labelled_holders(tester: &Tester<'_>) -> Result<Option<usize>, Error> {
    let Tester { mutex, key, .. } = tester;
    let semaphore = mutex.clone().with_limit(2);
    let Some(first) = semaphore.try_acquire(key)? else { return Ok(None) };
    let Some(second) = semaphore.try_acquire(key)? else { return first.release().map(|()| None) };
    let inspection = mutex.inspect(key);
    first.release().and(second.release())?;
    let holders = inspection?.shares.map(|shares| shares.holders).unwrap_or_default();
    Ok(Some(holders.iter().filter(|holder| holder.label.is_some()).count()))
}

/// Begins and ends a run on the test lock.
pub(super) fn once(tester: &Tester<'_>) -> Finding {
    if tester.host.evidence.is_quorum() {
        return Finding::new(Kind::Limit, "a quorum has no `once`");
    }
    let ran = tester.mutex.once(tester.key, PERIOD).and_then(|once| match once {
        Once::Run(turn) => turn.finish(0),
        Once::Done { .. } => Ok(()),
    });
    match ran.map_err(|error| error.to_string()) {
        Ok(()) => Finding::ok("this user may record the runs of `once`"),
        Err(why) => {
            Finding::new(Kind::Slows, format!("`once` will fail: {}", tester.remedy_or(&why)))
        }
    }
}
