//! Mistakes in the scripts.

use crate::mutant::{Mutant, script};
use crate::plan::FaultMix::{Calm, Deadly, Failovers, Rough, SetBack, Vanishing};

pub(super) const MUTANTS: &[Mutant] = &[
    script("release compares no token", Rough, "is_ours = holder == ARGV[1]", "is_ours = holder"),
    script("release hands the lock to nobody", Calm, "while head[1] do", "while false do"),
    script(
        "acquire overtakes the queue",
        Rough,
        "if not (holder or has_queue or has_queued) then",
        "if not (holder or has_queued) then",
    ),
    script(
        "grant forgets the last fence",
        SetBack,
        "type(last) == 'table' or last >= fence",
        "false",
    ),
    script(
        "grant is published before it is known whether anybody listens (S1)",
        Rough,
        "if not is_deserted then\n",
        "if is_deserted then\n    pcall(PUBLISH, channel, id .. ' ' .. now_us .. ' ' .. now_us .. ' ' .. lease .. ' ' .. length .. ' ' .. string.sub(named, 1, length) .. lock)\n  else\n",
    ),
    script("lock is handed to the dead", Rough, "if not is_deserted then", "if true then"),
    script(
        "lock is handed to a vanished host after its block time",
        Vanishing,
        "is_overdue = id and",
        "is_overdue = false and",
    ),
    script(
        "shorter lease is told to nobody (L2)",
        Deadly,
        "if before >= 0 and before <= tonumber(ARGV[2]) then return 1 end",
        "if true then return 1 end",
    ),
    script("first waiters are told nothing", Deadly, "ipairs({ first, second })", "ipairs({})"),
    script(
        "waiters take turns to watch by rank, not by process (L1)",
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
        "taken = pcall('SET', lock, token, 'PX', expiry)",
        "taken = pcall('SET', lock, token, 'PX', math.ceil(expiry * 0.9))",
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
    script(
        "fence is kept forever",
        Calm,
        "pcall('SET', grant, record, 'PX', kept, 'GET')",
        "pcall('SET', grant, record, 'GET')",
    ),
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
        "redis.call('PEXPIRE', KEYS[1], string.format('%.0f', lasts))",
        "",
    ),
    script(
        "lock that was given away keeps its owner token",
        Rough,
        "local set = pcall('SET', lock, ARGV[1], 'PX', expiry)",
        "local set = pcall('SET', lock, holder, 'PX', expiry)",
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
        "reply = fence",
        "reply = now_us",
    ),
    script(
        "batch is granted while the server pauses",
        Failovers,
        "if left ~= 0 then",
        "if false then",
    ),
];
