//! Mistakes in the scripts.

use crate::mutant::{Mutant, script};
use crate::plan::FaultMix::{Calm, Deadly, Failovers, Quorum, Rough, SetBack, Vanishing};

pub(super) const MUTANTS: &[Mutant] = &[
    script("release compares no token", Rough, "is_ours = holder == ARGV[1]", "is_ours = holder"),
    script("release hands the lock to nobody", Calm, "while head[1] do", "while false do"),
    script(
        "acquire overtakes the queue",
        Rough,
        "if not (holder or queue_exists or is_repeat) then",
        "if not (holder or is_repeat) then",
    ),
    script(
        "grant forgets the last fence",
        SetBack,
        "type(last) == 'table' or last >= now_us",
        "false",
    ),
    script(
        "grant is published before it is known whether anybody listens",
        Rough,
        "if is_alive then return",
        "if not is_alive then publish(channel, lease, id, length, token, now_us, now_us) else return",
    ),
    script("lock is handed to the dead", Rough, "if is_alive then", "if true then"),
    script(
        "lock is handed to a vanished host after its block time",
        Vanishing,
        "return #id > 14 and",
        "return false and",
    ),
    script(
        "shorter lease is told to nobody",
        Deadly,
        "if before >= 0 and before <= tonumber(ARGV[2]) then return 1 end",
        "if true then return 1 end",
    ),
    script("first waiters are told nothing", Deadly, "ipairs({ first, second })", "ipairs({})"),
    script(
        "waiters take turns to watch by rank, not by process",
        Deadly,
        "return others < 4 and others or rank",
        "return rank",
    ),
    script(
        "waiter that gives up stays in the queue",
        Calm,
        "queue, me)\n  call('ZREM', queue, me)",
        "queue, me)",
    ),
    script("first entry stays beside its replacement", Rough, "call('ZREM', queue, ARGV[9])", ""),
    script(
        "waiter that gives up leaves its first entry",
        Rough,
        "call('ZREM', queue, ARGV[4])",
        "",
    ),
    script(
        "own lock counts as somebody else's",
        Rough,
        "not holder or holder == token, nil",
        "not holder, nil",
    ),
    script(
        "extension creates a lost record again",
        Rough,
        "if holder ~= ARGV[1] then return 0 end\nlocal before",
        "if holder ~= ARGV[1] then call('SET', lock, ARGV[1]) end\nlocal before",
    ),
    script(
        "grant lasts for less than was asked",
        Rough,
        "taken = try('SET', lock, token, 'PX', expiry)",
        "taken = try('SET', lock, token, 'PX', math.ceil(expiry * 0.9))",
    ),
    script(
        "hand-off lasts for less than was asked",
        Rough,
        "handed, 'PX', lease)",
        "handed, 'PX', math.ceil(lease * 0.9))",
    ),
    script(
        "release without waiters deletes nothing",
        Calm,
        "if waiting == 0 then",
        "if waiting == 0 then return 1 elseif false then",
    ),
    script("release carries no fence", Quorum, "raise_fence(grant, ARGV[5])", ""),
    script("shortening carries no fence", Quorum, "raise_fence(grant, carried)", ""),
    script("fence is kept forever", Calm, "record, 'PX', kept, 'GET')", "record, 'GET')"),
    script(
        "acquire takes a lock that is held",
        Rough,
        "call('EXISTS', lock, queue)",
        "2 * call('EXISTS', queue)",
    ),
    script("hand-off is told and not written", Rough, "call('SET', lock, handed, 'PX', lease)", ""),
    script(
        "extension changes nothing",
        Rough,
        "call('PEXPIRE', lock, ARGV[2])\nif before >= 0",
        "if before >= 0",
    ),
    script(
        "renewal changes nothing",
        Rough,
        "call('PEXPIRE', KEYS[1], string.format('%.0f', lasts))",
        "",
    ),
    script(
        "lock that was given away keeps its owner token",
        Rough,
        "local set = try('SET', lock, ARGV[1], 'PX', expiry)",
        "local set = try('SET', lock, holder, 'PX', expiry)",
    ),
    script(
        "lock can be taken over though nobody gave it away",
        Rough,
        "local is_given = holder == ARGV[5] or holder == ARGV[1]",
        "local is_given = true",
    ),
    script("batch takes a lock that is held", Rough, "token, 'NX', 'PX'", "token, 'PX'"),
    script("batch overtakes the queue", Deadly, "not (has_queues and", "not (false and"),
    script(
        "batch answers with a fence that is too low",
        SetBack,
        "head .. token .. label, kept)",
        "head .. token .. label, kept) and now_us",
    ),
    script(
        "batch is granted while the server pauses",
        Failovers,
        "if left ~= 0 then",
        "if false then",
    ),
];
