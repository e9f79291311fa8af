//! The lines in which a primary's INFO describes its replicas.

use std::time::Duration;

/// Whether a connection that is listed as a replica with this `port` is one.
///
/// A backup such as `redis-cli --rdb` announces no port, and is listed with port 0. Nothing can
/// reach or promote it. `read_replicas.lua` makes the same test on the server.
pub fn is_replica_port(port: &str) -> bool {
    port != "0"
}

/// The fields of one line such as `slave0:ip=10.0.0.2,port=6379,state=online,offset=9,lag=0`.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaLine<'a>(&'a str);

impl<'a> ReplicaLine<'a> {
    /// Each such line in the text of INFO, including those of backups.
    pub fn all_in(info: &'a str) -> impl Iterator<Item = Self> {
        info.lines().filter_map(|line| {
            let (_, fields) = line.strip_prefix("slave")?.split_once(':')?;
            // A replica's own fields, such as `slave_priority`, begin with the same word.
            fields.starts_with("ip=").then_some(Self(fields))
        })
    }

    /// The lines of [`all_in`](Self::all_in) that have [a replica's port](is_replica_port).
    pub fn of_replicas_in(info: &'a str) -> impl Iterator<Item = Self> {
        Self::all_in(info).filter(|line| line.field("port").is_some_and(is_replica_port))
    }

    /// The line's `lag`.
    pub(crate) fn lag(self) -> Option<Duration> {
        self.field("lag")?.parse().ok().map(Duration::from_secs)
    }

    /// The value of the field `name`.
    pub fn field(self, name: &str) -> Option<&'a str> {
        self.0.split(',').find_map(|field| field.strip_prefix(name)?.strip_prefix('='))
    }

    /// The replica's `host:port`.
    pub fn address(self) -> Option<String> {
        Some(format!("{}:{}", self.field("ip")?, self.field("port")?))
    }
}

#[cfg(test)]
mod tests {
    use super::ReplicaLine;

    #[test]
    fn only_the_lines_of_replicas_are_read() {
        let info = "slave_priority:100\r\nconnected_slaves:2\r\n\
                    slave0:ip=a,port=1,state=wait_bgsave,offset=0\r\n\
                    slave1:ip=::1,port=2,state=online,offset=9\r\n";
        let lines: Vec<_> = ReplicaLine::all_in(info).collect();
        let addresses: Vec<_> = lines.iter().map(|line| line.address().unwrap()).collect();
        assert_eq!(addresses, ["a:1", "::1:2"]);
        assert_eq!(lines[1].field("offset"), Some("9"));
        assert_eq!(lines[1].field("off"), None);
    }
}
