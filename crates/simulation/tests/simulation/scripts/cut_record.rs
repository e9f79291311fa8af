//! Tests how `read_replicas.lua` reads and rewrites a stored cut record.

use super::START;
use redismutex_core::protocol::failover::CUT;
use redismutex_core::protocol::{Gate, assemble};
use redismutex_testkit::{Replication, SimulatedServer};

const READ_REPLICAS: &str =
    include_str!("../../../../redismutex-core/src/protocol/failover/read_replicas.lua");
const HOUR_MS: u64 = 3_600_000;

/// The record after a reading at a primary with the replication id `aa` and two replicas that have
/// been silent for 9 s. The record `stored` was written `age_ms` ago.
fn after_reading(stored: &str, age_ms: u64) -> String {
    let mut machine = SimulatedServer::new();
    let script = machine.load(&assemble(READ_REPLICAS, Gate::Off));
    machine.set_time(START);
    let replicas = vec![(("replica", 1), 9), (("replica", 2), 9)];
    machine.set_replication(Replication { history: "aa".into(), replicas, ..Default::default() });
    let left_ms = (HOUR_MS - age_ms).to_string();
    drop(machine.command(&[b"SET", CUT, stored.as_bytes(), b"PX", left_ms.as_bytes()]));

    let reply = machine.run(script, &[CUT.into()], &["2".into(), HOUR_MS.to_string().into()]);
    let record = String::from_utf8(machine.peek(CUT).unwrap().0).unwrap();
    assert_eq!(reply.parts()[1].text().as_ref(), Some(&record));
    record
}

#[test]
fn unknown_fields_change_no_count_and_stay_in_their_history() {
    for (stored, age_ms, expected) in [
        ("aa 1 new=1 more", 0, "aa 2 new=1 more"),
        ("aa 3 new=1", 0, "aa 3 new=1"),
        ("aa ended new=1", 0, "aa ended new=1"),
        // The replicas were heard after the stop was ended, so this is another stop.
        ("aa ended new=1", 60_000, "aa 2 new=1"),
        ("bb 3 new=1", 0, "aa 2"),
        ("aa 3-new", 0, "aa 2"),
    ] {
        assert_eq!(after_reading(stored, age_ms), expected, "{stored}");
    }
}
