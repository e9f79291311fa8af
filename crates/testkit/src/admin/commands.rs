//! Helpers for common commands. They panic on an error reply; [`Admin::cmd`] returns it.

use super::{Admin, shown};
use crate::resp::Reply;

impl Admin {
    fn must<A: AsRef<[u8]>>(&self, args: &[A]) -> Reply {
        match self.cmd(args) {
            Reply::Error(error) => panic!("{} was refused: {error}", shown(args)),
            reply => reply,
        }
    }

    fn number<A: AsRef<[u8]>>(&self, args: &[A]) -> i64 {
        let reply = self.must(args);
        reply.int().unwrap_or_else(|| panic!("{} answered {reply:?}, no number", shown(args)))
    }

    pub fn get(&self, key: &str) -> Option<String> {
        self.must(&["GET", key]).text()
    }

    /// `PTTL`: milliseconds until `key` expires, −1 without an expiry, −2 for a missing key.
    pub fn pttl(&self, key: &str) -> i64 {
        self.number(&["PTTL", key])
    }

    pub fn exists(&self, key: &str) -> bool {
        self.number(&["EXISTS", key]) == 1
    }

    /// `DEL`. Returns whether the key existed.
    pub fn del(&self, key: &str) -> bool {
        self.number(&["DEL", key]) == 1
    }

    /// All keys that match the glob pattern, sorted.
    pub fn keys_matching(&self, pattern: &str) -> Vec<String> {
        let mut cursor = String::from("0");
        let mut keys = Vec::new();
        loop {
            let reply = self.must(&["SCAN", &cursor, "MATCH", pattern, "COUNT", "1000"]);
            let [next, found] = reply.parts() else { panic!("SCAN answered {reply:?}") };
            keys.extend(found.parts().iter().filter_map(Reply::text));
            cursor = next.text().unwrap_or_default();
            if cursor == "0" {
                break;
            }
        }
        keys.sort();
        // SCAN may return a key twice.
        keys.dedup();
        keys
    }

    /// How many connections the server has besides this one.
    pub fn client_count(&self) -> usize {
        let list = self.must(&["CLIENT", "LIST"]).text().unwrap_or_default();
        list.lines().filter(|line| line.starts_with("id=")).count().saturating_sub(1)
    }

    /// Closes all other connections, including subscribers, and returns their number.
    pub fn kill_clients(&self) -> usize {
        let kinds = ["normal", "pubsub"].iter();
        let killed: i64 =
            kinds.map(|kind| self.number(&["CLIENT", "KILL", "TYPE", kind, "SKIPME", "yes"])).sum();
        usize::try_from(killed).unwrap_or(0)
    }

    pub fn script_flush(&self) {
        self.must(&["SCRIPT", "FLUSH"]);
    }

    pub fn flush_all(&self) {
        self.must(&["FLUSHALL"]);
    }

    pub fn config_set(&self, name: &str, value: &str) {
        self.must(&["CONFIG", "SET", name, value]);
    }

    /// `CLUSTER ADDSLOTS` for each of `slots`. Redis 6.2 has no `ADDSLOTSRANGE`.
    pub fn add_slots(&self, slots: std::ops::Range<u16>) {
        let slots: Vec<_> = slots.map(|slot| slot.to_string()).collect();
        let words = ["CLUSTER", "ADDSLOTS"].into_iter().chain(slots.iter().map(String::as_str));
        self.must(&words.collect::<Vec<_>>());
    }

    /// Makes or changes a user: `acl_setuser("app", &["on", ">secret", "~*", "+@all"])`.
    pub fn acl_setuser(&self, user: &str, rules: &[&str]) {
        self.must(&[&["ACL", "SETUSER", user], rules].concat());
    }

    /// `total_commands_processed`. This call is counted in the next result.
    pub fn commands_processed(&self) -> u64 {
        self.info_number("stats", "total_commands_processed")
    }

    /// How often the server has run `command`, by `INFO commandstats`. `None` if it is not listed.
    pub fn calls(&self, command: &str) -> Option<u64> {
        let stats = self.info("commandstats", &format!("cmdstat_{command}"))?;
        stats.strip_prefix("calls=")?.split(',').next()?.parse().ok()
    }

    /// `used_memory`, in bytes.
    pub fn used_memory(&self) -> u64 {
        self.info_number("memory", "used_memory")
    }

    /// One field of one section of `INFO`, if the server has it.
    pub fn info(&self, section: &str, field: &str) -> Option<String> {
        self::field(&self.must(&["INFO", section]).text().unwrap_or_default(), field)
    }

    /// Saves a test the 10 s for which a raise of a declared lease may need the replicas' word.
    pub fn settle_raises(&self) {
        let script = "for _, field in ipairs(redis.call('HKEYS', KEYS[1])) do \
            local bound = string.match(redis.call('HGET', KEYS[1], field), '^%d+ ') \
            if tonumber(field) then redis.call('HSET', KEYS[1], field, bound .. '1') end end";
        self.must(&["EVAL", script, "1", "redismutex:{0}:leases"]);
    }

    fn info_number(&self, section: &str, field: &str) -> u64 {
        let value = self.info(section, field);
        let number = value.as_deref().and_then(|value| value.parse().ok());
        number.unwrap_or_else(|| panic!("INFO {section} has no number {field}: {value:?}"))
    }
}

/// One field of an `INFO` reply, which has `name:value` lines.
pub(crate) fn field(text: &str, name: &str) -> Option<String> {
    let mut fields = text.lines().filter_map(|line| line.split_once(':'));
    fields.find(|(field, _)| *field == name).map(|(_, value)| value.to_string())
}
