//! The commands that the scripts and their callers use. To add one, write a function and a line in
//! [`run`].

use std::borrow::Cow;

use super::PublishedMessage;
use super::channels::SubscriberCounts;
use super::keyspace::{Fields, Keyspace, Value, WrongType};
use crate::Reply;
use crate::admin::shown;

type CommandResult = Result<Reply, String>;

impl From<WrongType> for String {
    fn from(_: WrongType) -> Self {
        "WRONGTYPE Operation against a key holding the wrong kind of value".to_owned()
    }
}

/// The commands that a replica refuses.
const WRITES: &[&str] =
    &["SET", "DEL", "PEXPIRE", "ZADD", "ZREM", "ZREMRANGEBYSCORE", "ZPOPMIN", "HSET", "HDEL"];
const READONLY: &str = "READONLY You can't write against a read only replica.";
const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";

/// Runs a command. Panics on an unknown command, option or number of arguments, which must then be
/// implemented here.
pub(super) fn run(keys: &mut Keyspace, words: &[&[u8]]) -> Reply {
    let (name, args) = words.split_first().expect("a command has a name");
    let name = upper_case(name);
    let is_one_of = |commands: &[&str]| commands.iter().any(|it| it.as_bytes() == &*name);
    let named_keys = if is_one_of(&["DEL", "EXISTS"]) { args } else { &args[..args.len().min(1)] };
    if let Some(error) = keys.denial_of(&name, named_keys) {
        return Reply::Error(error);
    }
    if !keys.replication.is_primary && is_one_of(WRITES) {
        return Reply::Error(READONLY.to_owned());
    }
    if let Some((commands, error)) = keys.refused
        && is_one_of(commands)
        && !(keys.has_written && error.starts_with("OOM"))
    {
        return Reply::Error(error.to_owned());
    }
    let is_write = is_one_of(WRITES);
    keys.has_written |= is_write;
    let answer = match (&*name, args) {
        (b"TIME", []) => Ok(time(keys)),
        (b"PING", []) => Ok(Reply::Simple("PONG".to_owned())),
        (b"GET", [key]) => get(keys, key),
        (b"SET", [key, value, options @ ..]) => set(keys, key, value, options),
        (b"DEL", [_, ..]) => Ok(count(args.iter().filter(|key| keys.remove(key)).count())),
        (b"EXISTS", [_, ..]) => Ok(count(args.iter().filter(|key| keys.exists(key)).count())),
        (b"PTTL", [key]) => Ok(expiry(keys, key, keys.now_ms())),
        (b"PEXPIRETIME", [key]) => Ok(expiry(keys, key, 0)),
        (b"PEXPIRE", [key, ms]) => pexpire(keys, key, ms),
        (b"ZADD", [key, args @ ..]) => zadd(keys, key, args),
        (b"ZREM", [key, members @ ..]) => zrem(keys, key, members),
        (b"ZREMRANGEBYSCORE", [key, b"-inf", to]) => zremrangebyscore(keys, key, to),
        (b"ZRANK", [key, member]) => zrank(keys, key, member),
        (b"ZSCORE", [key, member]) => zscore(keys, key, member),
        (b"ZCARD", [key]) => zcard(keys, key),
        (b"ZRANGE", [key, from, to, options @ ..]) => zrange(keys, key, from, to, options),
        (b"ZPOPMIN", [key]) => zpopmin(keys, key),
        (b"HSET", [key, pairs @ ..]) => hset(keys, key, pairs),
        (b"HGET", [key, field]) => hget(keys, key, field),
        (b"HDEL", [key, field]) => hdel(keys, key, field),
        (b"PUBLISH", [channel, message]) => Ok(publish(keys, channel, message, false)),
        (b"SPUBLISH", [channel, message]) => Ok(publish(keys, channel, message, true)),
        (b"PUBSUB", [what, args @ ..]) => Ok(pubsub(keys, what, args)),
        (b"INFO", [section]) if section.eq_ignore_ascii_case(b"replication") => {
            Ok(Reply::Bulk(keys.replication.info().into_bytes()))
        }
        (b"INFO", [section]) if section.eq_ignore_ascii_case(b"server") => {
            Ok(Reply::Bulk(server_info(keys).into_bytes()))
        }
        (b"INFO", [section]) if section.eq_ignore_ascii_case(b"memory") => {
            Ok(Reply::Bulk(b"maxmemory:0\r\nmaxmemory_policy:noeviction\r\n".to_vec()))
        }
        (b"INFO", [section]) if section.eq_ignore_ascii_case(b"stats") => {
            Ok(Reply::Bulk(keys.replication.stats().into_bytes()))
        }
        (b"INFO", [section]) if section.eq_ignore_ascii_case(b"persistence") => {
            Ok(Reply::Bulk(format!("rdb_last_load_keys_loaded:{}\r\n", keys.loaded_keys).into()))
        }
        // The simulated server keeps no statistics of commands.
        (b"INFO", [section]) if section.eq_ignore_ascii_case(b"commandstats") => {
            Ok(Reply::Bulk(Vec::new()))
        }
        (b"CLIENT", [b"LIST", b"TYPE", b"replica"]) => {
            Ok(Reply::Bulk(keys.replication.client_list().into_bytes()))
        }
        (b"CONFIG", [b"GET", name @ b"slave-read-only"]) => {
            Ok(Reply::Array(vec![Reply::Bulk(name.to_vec()), Reply::Bulk(b"yes".into())]))
        }
        // Clients read only the first element.
        (b"ROLE", []) => Ok(Reply::Array(vec![Reply::Bulk(keys.replication.role().into())])),
        (b"INFO", []) => {
            let sections = [server_info(keys), keys.replication.stats(), keys.replication.info()];
            Ok(Reply::Bulk(sections.join("\r\n").into_bytes()))
        }
        _ => panic!("the simulated server does not know `{}`", shown(words)),
    };
    let reply = answer.unwrap_or_else(Reply::Error);
    // Redis sends its replicas no write that has changed nothing. ZADD and HSET also reply 0 to an
    // update.
    let is_void = reply.is_error() || (reply == Reply::Int(0) && !is_one_of(&["ZADD", "HSET"]));
    if is_write && !is_void {
        keys.replication.offset += 1;
    }
    reply
}

/// Converts a name to upper case. It allocates only if needed, which is rare in scripts.
fn upper_case(name: &[u8]) -> Cow<'_, [u8]> {
    match name.iter().any(u8::is_ascii_lowercase) {
        true => name.to_ascii_uppercase().into(),
        false => name.into(),
    }
}

fn count(number: usize) -> Reply {
    Reply::Int(number as i64)
}

fn integer(word: &[u8]) -> Result<i64, String> {
    let text = std::str::from_utf8(word).ok();
    text.and_then(|text| text.parse().ok()).ok_or_else(|| NOT_AN_INTEGER.to_owned())
}

fn float(word: &[u8]) -> Result<f64, String> {
    let number = std::str::from_utf8(word).ok().and_then(|text| text.parse().ok());
    number.ok_or_else(|| "ERR value is not a valid float".to_owned())
}

/// Formats a score as Redis does: integers have no fraction.
fn score_text(score: f64) -> Reply {
    Reply::Bulk(format!("{score}").into_bytes())
}

fn time(keys: &mut Keyspace) -> Reply {
    let (seconds, us) = (keys.now_us / 1_000_000, keys.now_us % 1_000_000);
    keys.now_us += std::mem::take(&mut keys.stall_us);
    Reply::Array([seconds, us].map(|part| Reply::Bulk(part.to_string().into_bytes())).into())
}

/// Redis subtracts two times in whole seconds, so the uptime may be a second too high.
fn server_info(keys: &Keyspace) -> String {
    let seconds = (keys.now_us / 1_000_000).saturating_sub(keys.started_us / 1_000_000);
    let Keyspace { run_id, now_us, .. } = keys;
    format!(
        "# Server\r\nrun_id:{run_id}\r\nserver_time_usec:{now_us}\r\n\
         uptime_in_seconds:{seconds}\r\n"
    )
}

fn get(keys: &mut Keyspace, key: &[u8]) -> CommandResult {
    Ok(keys.text(key)?.map_or(Reply::Nil, |text| Reply::Bulk(text.to_vec())))
}

fn set(keys: &mut Keyspace, key: &[u8], value: &[u8], options: &[&[u8]]) -> CommandResult {
    let (mut only_new, mut tells, mut until) = (false, false, None);
    let mut options = options.iter();
    while let Some(option) = options.next() {
        match &*upper_case(option) {
            b"NX" => only_new = true,
            b"GET" => tells = true,
            b"KEEPTTL" => until = keys.until_ms(key).flatten(),
            unit @ (b"PX" | b"PXAT") => {
                let ms = integer(options.next().copied().unwrap_or_default())?;
                if ms <= 0 {
                    return Err("ERR invalid expire time in 'set' command".to_owned());
                }
                until = Some(if unit == b"PX" { keys.now_ms() } else { 0 } + ms as u64);
            }
            other => panic!("the simulated server does not know SET {}", other.escape_ascii()),
        }
    }
    let before = if tells { Some(get(keys, key)?) } else { None };
    let refused = only_new && keys.exists(key);
    if !refused {
        keys.put(key, Value::Text(value.to_vec()), until);
    }
    Ok(match before {
        Some(before) => before,
        None if refused => Reply::Nil,
        None => Reply::Simple("OK".to_owned()),
    })
}

/// The key's expiry time in milliseconds after `origin_ms`, as `PTTL` and `PEXPIRETIME` reply.
fn expiry(keys: &mut Keyspace, key: &[u8], origin_ms: u64) -> Reply {
    Reply::Int(match keys.until_ms(key) {
        None => -2,
        Some(None) => -1,
        Some(Some(until)) => until.saturating_sub(origin_ms) as i64,
    })
}

fn pexpire(keys: &mut Keyspace, key: &[u8], ms: &[u8]) -> CommandResult {
    let ms = integer(ms)?;
    if !keys.exists(key) {
        return Ok(Reply::Int(0));
    }
    if ms <= 0 {
        keys.remove(key);
    } else {
        let until = keys.now_ms() + ms as u64;
        keys.expire_at(key, Some(until));
    }
    Ok(Reply::Int(1))
}

fn zadd(keys: &mut Keyspace, key: &[u8], args: &[&[u8]]) -> CommandResult {
    let (option, score, member) = match *args {
        [score, member] => (&b""[..], score, member),
        [option @ (b"NX" | b"GT"), score, member] => (option, score, member),
        [b"XX", b"LT", score, member] => {
            let score = float(score)?;
            if let Some(set) = keys.sorted(key)?
                && set.score(member).is_some_and(|before| score < before)
            {
                set.remove(member);
                set.insert(score, member);
            }
            return Ok(Reply::Int(0));
        }
        _ => panic!("the simulated server knows ZADD of one member only, with NX, GT or XX LT"),
    };
    let score = float(score)?;
    let set = keys.sorted_or_new(key)?;
    let before = set.score(member);
    if before.is_none_or(|before| option.is_empty() || (option == b"GT" && score > before)) {
        set.remove(member);
        set.insert(score, member);
    }
    Ok(Reply::Int(before.is_none().into()))
}

fn zrem(keys: &mut Keyspace, key: &[u8], members: &[&[u8]]) -> CommandResult {
    let removed = match keys.sorted(key)? {
        Some(set) => members.iter().filter(|member| set.remove(member)).count(),
        None => 0,
    };
    keys.remove_if_empty(key);
    Ok(count(removed))
}

fn zremrangebyscore(keys: &mut Keyspace, key: &[u8], to: &[u8]) -> CommandResult {
    let (to, mut removed) = (integer(to)? as f64, 0);
    if let Some(set) = keys.sorted(key)? {
        while set.range(0, 0).first().is_some_and(|(score, _)| *score <= to) {
            set.pop_first();
            removed += 1;
        }
    }
    keys.remove_if_empty(key);
    Ok(count(removed))
}

fn zrank(keys: &mut Keyspace, key: &[u8], member: &[u8]) -> CommandResult {
    Ok(keys.sorted(key)?.and_then(|set| set.rank(member)).map_or(Reply::Nil, count))
}

fn zscore(keys: &mut Keyspace, key: &[u8], member: &[u8]) -> CommandResult {
    Ok(keys.sorted(key)?.and_then(|set| set.score(member)).map_or(Reply::Nil, score_text))
}

fn zcard(keys: &mut Keyspace, key: &[u8]) -> CommandResult {
    Ok(count(keys.sorted(key)?.map_or(0, |set| set.len())))
}

fn zrange(
    keys: &mut Keyspace,
    key: &[u8],
    from: &[u8],
    to: &[u8],
    options: &[&[u8]],
) -> CommandResult {
    let without_scores = options.strip_suffix(&[&b"WITHSCORES"[..]]);
    let with_scores = without_scores.is_some();
    let set = keys.sorted(key)?;
    let ranks = |from, to| set.as_deref().map_or(&[][..], |set| set.range(from, to));
    let by_score = |most: usize| -> Result<_, String> {
        let to =
            to.strip_prefix(b"(").map_or_else(|| float(to), |to| Ok(float(to)?.next_down()))?;
        let (all, from) = (ranks(0, -1), float(from)?);
        let rest = &all[all.partition_point(|(score, _)| *score < from)..];
        Ok(&rest[..rest.partition_point(|(score, _)| *score <= to).min(most)])
    };
    let members = match without_scores.unwrap_or(options) {
        [] => ranks(integer(from)?, integer(to)?),
        [b"BYSCORE"] => by_score(usize::MAX)?,
        [b"BYSCORE", b"LIMIT", b"0", most] => by_score(integer(most)? as usize)?,
        _ => panic!("the simulated server does not know these options of ZRANGE"),
    };
    let (mut parts, read) = (Vec::new(), members.len());
    for (score, member) in members {
        parts.push(Reply::Bulk(member.to_vec()));
        parts.extend(with_scores.then(|| score_text(*score)));
    }
    keys.members_read += read;
    Ok(Reply::Array(parts))
}

fn zpopmin(keys: &mut Keyspace, key: &[u8]) -> CommandResult {
    let first = keys.sorted(key)?.and_then(|set| set.pop_first());
    keys.remove_if_empty(key);
    let parts = first.map(|(score, member)| vec![Reply::Bulk(member.to_vec()), score_text(score)]);
    Ok(Reply::Array(parts.unwrap_or_default()))
}

fn hset(keys: &mut Keyspace, key: &[u8], pairs: &[&[u8]]) -> CommandResult {
    let (pairs @ [_, ..], []) = pairs.as_chunks() else { panic!("HSET takes pairs") };
    if !keys.exists(key) {
        keys.put(key, Value::Hash(Fields::new()), None);
    }
    let fields = keys.hash(key)?.expect("the hash exists");
    let before = pairs.iter().map(|&[field, value]| fields.insert(field.into(), value.into()));
    Ok(count(before.filter(Option::is_none).count()))
}

fn hget(keys: &mut Keyspace, key: &[u8], field: &[u8]) -> CommandResult {
    let value = keys.hash(key)?.and_then(|fields| fields.get(field).cloned());
    Ok(value.map_or(Reply::Nil, Reply::Bulk))
}

fn hdel(keys: &mut Keyspace, key: &[u8], field: &[u8]) -> CommandResult {
    let removed = keys.hash(key)?.and_then(|fields| fields.remove(field));
    keys.remove_if_empty(key);
    Ok(Reply::Int(removed.is_some().into()))
}

fn publish(keys: &mut Keyspace, channel: &[u8], message: &[u8], sharded: bool) -> Reply {
    let (channel, message) = (channel.to_vec(), message.to_vec());
    let channels = if sharded { &keys.shard_channels } else { &keys.channels };
    let heard = channels.listeners(&channel);
    keys.published.push(PublishedMessage { channel, message, sharded });
    count(heard)
}

fn pubsub(keys: &Keyspace, what: &[u8], args: &[&[u8]]) -> Reply {
    match (&*upper_case(what), args) {
        (b"CHANNELS", [pattern]) => matching(&keys.channels, pattern),
        (b"SHARDCHANNELS", [pattern]) => matching(&keys.shard_channels, pattern),
        (b"NUMSUB", names) => numsub(&keys.channels, names),
        (b"SHARDNUMSUB", names) => numsub(&keys.shard_channels, names),
        // The simulation has no pattern subscriptions.
        (b"NUMPAT", []) => Reply::Int(0),
        (other, _) => {
            panic!("the simulated server does not know PUBSUB {}", other.escape_ascii())
        }
    }
}

/// Lists the channels that match `pattern`, which must have the form `prefix*`.
fn matching(channels: &SubscriberCounts, pattern: &[u8]) -> Reply {
    let Some(word) = pattern.strip_suffix(b"*") else { panic!("a pattern that is not known") };
    let names = channels.names().filter(|channel| channel.starts_with(word));
    Reply::Array(names.map(|channel| Reply::Bulk(channel.to_vec())).collect())
}

fn numsub(channels: &SubscriberCounts, names: &[&[u8]]) -> Reply {
    let of = |name: &&[u8]| [Reply::Bulk(name.to_vec()), count(channels.listeners(name))];
    Reply::Array(names.iter().flat_map(of).collect())
}
