//! Servers with a limited rate, and crowds of callers that cancel.

use redismutex_simulation::play_overloads;

#[test]
fn overload_loses_no_lease_and_ends_with_its_cause() {
    let failure =
        |(scene, verdict): (String, Option<String>)| Some(format!("{scene}: {}", verdict?));
    let verdicts = play_overloads(None).into_iter().map(|(scene, it)| (scene, it.verdict));
    let failures: Vec<_> = verdicts.filter_map(failure).collect();
    assert!(failures.is_empty(), "{failures:#?}");
}
