//! The replication state of a simulated server, which changes by the rules of Redis. The simulation
//! itself copies data to replicas.

use std::fmt::Write as _;

/// The `master_replid2` of a server without a previous replication id.
const NO_HISTORY: &str = "0000000000000000000000000000000000000000";
/// What a full resync adds to `Replication::received`.
const SNAPSHOT_SIZE: u64 = 178;

/// The role and the replication state that a simulated server reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replication {
    /// If false, the server is a replica and refuses every write.
    pub is_primary: bool,
    /// The replication id, `master_replid`: 40 hexadecimal digits.
    pub history: String,
    /// The previous replication id, `master_replid2`: 40 zeros if there is none.
    pub history_before: String,
    /// The host and port of each connected replica, and its `lag` in seconds.
    pub replicas: Vec<((&'static str, usize), u64)>,
    /// The `age` of each replica's connection in `CLIENT LIST`, in seconds.
    pub replica_ages: Vec<u64>,
    /// Whether the server has a replication backlog, which its first replica creates.
    pub has_backlog: bool,
    /// `master_repl_offset`. It counts writes here, and bytes in Redis.
    pub offset: u64,
    /// `second_repl_offset`: the first offset that does not belong to `history_before`.
    pub second_offset: Option<u64>,
    /// `repl_backlog_first_byte_offset`. The simulated backlog never overflows.
    pub backlog_start: u64,
    /// `total_net_repl_input_bytes`, in the unit of `offset`. `None` for Redis 6, which lacks it.
    pub received: Option<u64>,
}

impl Default for Replication {
    fn default() -> Self {
        Self {
            is_primary: true,
            history: "1".repeat(40),
            history_before: NO_HISTORY.to_owned(),
            replicas: Vec::new(),
            replica_ages: Vec::new(),
            has_backlog: false,
            offset: 0,
            second_offset: None,
            backlog_start: 1,
            received: Some(0),
        }
    }
}

impl Replication {
    /// Makes the server a primary with the new id `history`, as `REPLICAOF NO ONE` does.
    pub fn promote(&mut self, history: String) {
        self.shift_history(history);
        (self.is_primary, self.has_backlog) = (true, true);
    }

    /// Takes the new id `history` and forgets the previous one. A primary does so when it creates
    /// its backlog for its first replica, and when it frees its backlog.
    pub fn reset_backlog(&mut self, history: String, has_backlog: bool) {
        (self.history, self.history_before) = (history, NO_HISTORY.to_owned());
        (self.second_offset, self.backlog_start) = (None, self.offset + 1);
        self.has_backlog = has_backlog;
    }

    /// Catches up with `source`, as `PSYNC` does. The resync is partial if `source` has all of this
    /// server's writes and its backlog has the rest.
    pub fn resync(&mut self, source: &Self) {
        let next = self.offset + 1;
        let is_known = self.history == source.history
            || (self.history == source.history_before && Some(next) <= source.second_offset);
        let is_partial = is_known && (source.backlog_start..=source.offset + 1).contains(&next);
        if is_partial && self.history != source.history {
            self.shift_history(source.history.clone());
        }
        let size = if is_partial { source.offset - self.offset } else { SNAPSHOT_SIZE };
        self.received = self.received.map(|received| received + size);
        (self.offset, self.has_backlog) = (source.offset, true);
        if !is_partial {
            self.reset_backlog(source.history.clone(), true);
        }
    }

    fn shift_history(&mut self, history: String) {
        self.history_before = std::mem::replace(&mut self.history, history);
        self.second_offset = Some(self.offset + 1);
    }

    pub(super) fn role(&self) -> &'static str {
        if self.is_primary { "master" } else { "slave" }
    }

    /// The fields that clients look for in `CLIENT LIST TYPE replica`.
    pub(super) fn client_list(&self) -> String {
        let line = |(id, age)| format!("id={id} name= age={age} idle=0 flags=S cmd=replconf\n");
        self.replica_ages.iter().enumerate().map(line).collect()
    }

    /// The field that clients look for in `INFO stats`.
    pub(super) fn stats(&self) -> String {
        let line = |received| format!("total_net_repl_input_bytes:{received}\r\n");
        self.received.map(line).unwrap_or_default()
    }

    /// The fields that clients look for, as `INFO replication` writes them.
    pub(super) fn info(&self) -> String {
        let role = self.role();
        let Self { history, history_before, replicas, has_backlog, offset, .. } = self;
        let mut info = String::with_capacity(512);
        let count = replicas.len();
        let _ = write!(info, "# Replication\r\nrole:{role}\r\nconnected_slaves:{count}\r\n");
        if !self.is_primary {
            let _ = write!(info, "slave_read_repl_offset:{offset}\r\n");
        }
        for (number, ((host, port), lag)) in replicas.iter().enumerate() {
            let _ = write!(
                info,
                "slave{number}:ip={host},port={port},state=online,offset={offset},lag={lag}\r\n"
            );
        }
        let _ = write!(
            info,
            "master_replid:{history}\r\nmaster_replid2:{history_before}\r\n\
             master_repl_offset:{offset}\r\nsecond_repl_offset:{}\r\n\
             repl_backlog_active:{}\r\nrepl_backlog_first_byte_offset:{}\r\n",
            self.second_offset.map_or(-1, |offset| offset as i64),
            u8::from(*has_backlog),
            if *has_backlog { self.backlog_start } else { 0 },
        );
        info
    }
}
