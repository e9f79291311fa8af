//! Loads the scripts of a mutex ahead of their first use. That saves a `NOSCRIPT` round trip,
//! for which a process that releases as it exits may have no time. A refusal is harmless.

use super::outgoing::ExpectedReply;
use super::{Connection, codec};
use redismutex_core::protocol::{Gate, Script, Value};

const SCRIPTS: [Script; 3] =
    [Script::Acquire(Gate::Off), Script::Renew, Script::Release(Gate::Off)];

impl Connection {
    /// Sends `SCRIPT EXISTS`. Its reply goes to [`load_scripts`](Self::load_scripts).
    pub(in crate::net) fn load_missing_scripts(&self) {
        let words = [&["SCRIPT", "EXISTS"][..], &SCRIPTS.map(Script::digest)].concat();
        self.write(&codec::pack(&words), [ExpectedReply::ScriptsExist]);
    }

    /// Loads each script, unless `exist`, the reply to `SCRIPT EXISTS`, lists it as present.
    pub(in crate::net) fn load_scripts(&self, exist: Option<&Value>) {
        let exist = exist.and_then(Value::list).unwrap_or_default();
        for (index, script) in SCRIPTS.into_iter().enumerate() {
            if exist.get(index).and_then(Value::int) != Some(1) {
                let load = codec::pack(&["SCRIPT", "LOAD", script.source()]);
                self.write(&load, [ExpectedReply::Ignored]);
            }
        }
    }
}
