//! Loads the scripts of a mutex ahead of their first use. That saves a `NOSCRIPT` round trip,
//! for which a process that releases as it exits may have no time. A refusal is harmless.

use super::outgoing::ExpectedReply;
use super::{Connection, codec};
use redismutex_core::protocol::{Gate, Script, Value};

/// The forms without a gate are always loaded. A client that may not call EVAL cannot read the
/// failover pause, and has no other way to get them.
fn scripts(gate: Gate) -> Vec<Script> {
    let mut scripts = vec![Script::Acquire(Gate::Off), Script::Renew, Script::Release(Gate::Off)];
    if gate != Gate::Off {
        scripts.extend([Script::Acquire(gate), Script::Release(gate)]);
    }
    scripts
}

impl Connection {
    /// Sends `SCRIPT EXISTS`. Its reply goes to [`load_scripts`](Self::load_scripts).
    pub(in crate::net) fn load_missing_scripts(&self, gate: Gate) {
        let mut words = vec!["SCRIPT", "EXISTS"];
        words.extend(scripts(gate).into_iter().map(Script::digest));
        self.write(&codec::pack(&words), [ExpectedReply::ScriptsExist(gate)]);
    }

    /// Loads each script, unless `exist`, the reply to `SCRIPT EXISTS`, lists it as present.
    pub(in crate::net) fn load_scripts(&self, gate: Gate, exist: Option<&Value>) {
        let exist = exist.and_then(Value::list).unwrap_or_default();
        for (index, script) in scripts(gate).into_iter().enumerate() {
            if exist.get(index).and_then(Value::int) != Some(1) {
                let load = codec::pack(&["SCRIPT", "LOAD", script.source()]);
                self.write(&load, [ExpectedReply::Ignored]);
            }
        }
    }
}
