--#file acquire.lua
-- acquire.lua: take the lock, or wait for it in the queue. Idempotent by owner token.
--
-- KEYS    lock, queue, seen, grant (see keys.lua)
-- ARGV[1] token   owner token of this acquisition
-- ARGV[2] expiry  ms that the lease lasts
-- ARGV[3] owner   what follows the fence in the grant record: " <length of token> <token><label>"
-- ARGV[4] kept    ms that the last fence is kept
-- ARGV[5] waiter  this acquisition's entry in the queue; absent: do not queue
-- ARGV[6] window  ms for which a waiter that polls counts as alive; 0 or absent: it listens
-- ARGV[7] ticket  server time in us at which this waiter first queued; 0 or absent: it has not yet
-- returns fence                                granted: the lease lasts for expiry
--         -server time us                      busy
--         {server time us, left ms, place, foreign}
--         busy, to a waiter that has queued before. left: -1 if the record has no expiry; place:
--         how many waiters would notice the holder's death before this one; foreign: 1 if no script
--         granted the lock, so that its release wakes nobody
--         {server time us, left ms, place, 0, ms}  the server settles for that long
--
-- The common cases come first, with the smallest replies: formatting a reply element costs about as
-- much as a command.

--#include keys.lua
--#include clock.lua
local token, expiry, owner, kept = ARGV[1], ARGV[2], ARGV[3], ARGV[4]
local me, window, ticket = ARGV[5], ARGV[6] or '0', ARGV[7] or '0'

local found = call('EXISTS', lock, queue)
local holder = found > 0 and pcall('GET', lock)
if holder and type(holder) == 'table' then return holder end
local has_queue, has_queued = found > (holder and 1 or 0), ticket ~= '0'

-- The lock is free, or ours by a request whose reply was lost: this would be a new grant.
local is_grant, settles = not holder or holder == token, nil
if is_grant then
  --#include gate.lua
end
if is_grant and not settles then
  if not (holder or has_queue or has_queued) then
    local taken = pcall('SET', lock, token, 'PX', expiry)
    if taken.err then return taken end
    local record = now_us .. owner
    --#include fence.lua
    return fence
  end
  --#include take_over.lua
end

local added = 0
if me then
  -- Longer than any live waiter goes without asking.
  local QUEUE_KEPT_MS = '120000'
  -- A waiter that comes back after a failover keeps the place that it had.
  added = pcall('ZADD', queue, 'NX', has_queued and ticket < now_us and ticket or now_us, me)
  if type(added) == 'table' then return added end
  if window ~= '0' then
    local now_ms = time[1] * 1000 + math.floor(time[2] / 1000)
    call('ZREMRANGEBYSCORE', seen, '-inf', now_ms - QUEUE_KEPT_MS)
    call('ZADD', seen, now_ms + window, me)
    call('PEXPIRE', seen, QUEUE_KEPT_MS)
  end
  if has_queued or not has_queue then call('PEXPIRE', queue, QUEUE_KEPT_MS) end
else
  -- A write that changes nothing: a replica, whose data may be old, refuses it.
  local written = pcall('ZREM', seen, '')
  if type(written) == 'table' then return written end
end
if not has_queued then return settles and { now_us, settles, 0, 0, settles } or '-' .. now_us end

--#include waiters.lua
--#include place.lua
if added == 1 and call('ZCARD', queue) == 1 then
  --#include hint_all.lua
end
local rank, left, foreign = call('ZRANK', queue, me), call('PTTL', lock), 0
if rank > 1 then rank = bury_dead() end
if settles then return { now_us, math.max(left, settles), place_of(rank), 0, settles } end
if rank <= 2 then
  local last = pcall('GET', grant)
  local start = type(last) == 'string' and string.match(last, '^%d+ %d+ ()')
  if not start or string.sub(last, start, start + #holder - 1) ~= holder then foreign = 1 end
end
return { now_us, left, place_of(rank), foreign }
--#file acquire_batch.lua
-- acquire_batch.lua: acquire.lua for several first tries, in their order. After an error the client
-- sends each of them by itself.
--
-- KEYS    n locks, then their n queues, n seens and n grants (see keys.lua); then, if the server
--         may have forgotten grants, era (see era.lua)
-- ARGV[1] tokens  the n owner tokens, one after the other
-- ARGV[2] length  of each token
-- ARGV[3] expiry  ms that each lease lasts
-- ARGV[4] kept    ms that the last fence is kept
-- ARGV[5] label   of all holders
-- ARGV[6] and on: the n entries in the queues; absent: do not queue
-- returns {fence, position, reply, position, reply, ...}  granted with that fence, but for the
--         locks at these positions (from 1), which have a reply of acquire.lua

local keys, call, pcall, sub = KEYS, redis.call, redis.pcall, string.sub
local tokens, length, expiry, kept, label = ARGV[1], tonumber(ARGV[2]), ARGV[3], ARGV[4], ARGV[5]
local count = #tokens / length
--#include clock.lua

local era_key = keys[4 * count + 1]
if era_key then
  --#include era.lua
  if left ~= 0 then return redis.error_reply('SETTLING ask for each lock by itself') end
end

local function acquire(KEYS, ARGV)
  --#include acquire.lua
end

local has_queues = call('EXISTS', unpack(keys, count + 1, 2 * count)) > 0
local replies, head = { now_us }, now_us .. ' ' .. ARGV[2] .. ' '
for at = 1, count do
  local token, grant = sub(tokens, (at - 1) * length + 1, at * length), keys[3 * count + at]
  local reply
  if not (has_queues and call('EXISTS', keys[count + at]) == 1)
    and call('SET', keys[at], token, 'NX', 'PX', expiry) then
    local record = head .. token .. label
    --#include fence.lua
    reply = fence
  else
    local owner = ' ' .. ARGV[2] .. ' ' .. token .. label
    reply = acquire({ keys[at], keys[count + at], keys[2 * count + at], grant },
      { token, expiry, owner, kept, ARGV[5 + at] })
  end
  if reply ~= now_us then
    replies[#replies + 1] = at
    replies[#replies + 1] = reply
  end
end
return replies
--#file adopt.lua
-- adopt.lua: take over a lock that its holder gave away by its owner token, which then is nobody's:
-- two processes that were given the same token cannot both have the lock. Never makes a record that
-- is gone. Idempotent by the new owner token.
--
-- KEYS    lock, queue, seen, grant (see keys.lua)
-- ARGV[1] token   owner token of the new holder
-- ARGV[2] expiry  ms that the lease lasts
-- ARGV[3] owner   what follows the fence in the grant record: " <length of token> <token><label>"
-- ARGV[4] kept    ms that the last fence is kept
-- ARGV[5] giver   owner token under which the lock stands
-- returns fence              ours: the lease lasts for expiry
--         -server time us    somebody else's, or nobody's
--         {server time us, 0, 0, 0, ms}  ours only after the server has settled

--#include keys.lua
--#include clock.lua
local record, kept = now_us .. ARGV[3], ARGV[4]

-- First a write: a replica, whose data may be old, refuses it instead of answering.
local written = pcall('PEXPIRE', grant, kept)
if type(written) == 'table' then return written end
local holder = pcall('GET', lock)
if type(holder) == 'table' then return holder end
local is_given = holder == ARGV[5] or holder == ARGV[1]
if not is_given then return '-' .. now_us end

-- The record may be from before a grant that this server has forgotten.
local settles = nil
--#include gate.lua
if settles then return { now_us, 0, 0, 0, settles } end

local before, expiry = call('PTTL', lock), ARGV[2]
-- This request may arrive late, after the lease was extended.
if holder == ARGV[1] and before > tonumber(expiry) then expiry = before end
local set = pcall('SET', lock, ARGV[1], 'PX', expiry)
if set.err then return set end
-- With a new fence a store can tell the giver's late writes from those of the new holder.
--#include fence.lua
--#include waiters.lua
--#include hint_first.lua
if before < 0 or before > tonumber(expiry) then hint_first(expiry) end
return fence
--#file channel.lua
-- channel.lua: the commands for `channel`. A channel with a hash tag is a sharded one.

local PUBLISH, NUMSUB = 'PUBLISH', 'NUMSUB'
if string.find(channel, '{', 1, true) then PUBLISH, NUMSUB = 'SPUBLISH', 'SHARDNUMSUB' end
--#file clock.lua
-- clock.lua: defines `time`, the reply to TIME, and `now_us`, the same as text of sixteen digits: a
-- Lua number would lose digits on its way into a string.

local time = call('TIME')
local now_us = time[1] .. (#time[2] == 6 and time[2] or string.sub('00000' .. time[2], -6))
--#file era.lua
-- era.lua: whether this server may have forgotten grants. After a failover it grants no free lock
-- until every lease that it may have forgotten has ended; valid holders restore their locks
-- meanwhile (settle.lua, restore.lua).
--
-- KEYS[5] era    "<history> <over> <since> <longest lease in ms> <state>": the server settles from
--                <since> until <over>, in us by its own clock. The state is 0 until enough replicas
--                confirm the history, 1, or 2 if no client knew an earlier history: then no grant
--                is known to be forgotten
-- KEYS[6] shown  "<history> <since>" of the pause in which a valid holder of this lock has shown
--                itself: then no other client can hold it
--
-- Reads `era_key`. Defines `history`, `left` (the ms for which the server settles) and `pause` (the
-- name of the pause). `left` is nil if the era record belongs to another history. The script
-- compares them, because the client's knowledge may be older than the last failover. A replica
-- refuses the write that follows.

local era, info = pcall('GET', era_key), pcall('INFO', 'replication')
if type(era) ~= 'string' then era = '' end
local history, left, pause = string.sub(era, 1, 40), nil, nil
-- A user who may not run INFO relies on the record that other clients have written.
local is_current = type(info) ~= 'string'
  or (era ~= '' and string.find(info, 'master_replid:' .. history, 1, true))
-- Compared as text: all instants have sixteen digits.
if is_current and now_us >= string.sub(era, 42, 57) then
  left = 0
elseif is_current then
  local over, since, longest, state = string.match(era, '^%x+ (%d+) (%d+) (%d+) ([012])$')
  -- Unless the clock was set back.
  if over and now_us >= since then
    left, pause = math.ceil((over - now_us) / 1000), history .. ' ' .. since
    -- Until replicas confirm the history, the previous primary may grant a lock that its holder
    -- releases here, so the pause has not begun.
    if state == '0' then left, pause = tonumber(longest), nil end
  end
end
--#file extend.lua
-- extend.lua: give the lease another length, from now on. Never makes a record that is gone.
--
-- KEYS    lock, queue, seen, grant (see keys.lua)
-- ARGV[1] token   owner token of the holder
-- ARGV[2] expiry  ms from now; replaces what is left, also where that is more
-- ARGV[3] kept    ms that the last fence is kept
-- returns 1 it lasts for expiry, 0 not ours

--#include keys.lua

local holder = pcall('GET', lock)
if type(holder) == 'table' then return holder end
-- A write, as in renew.lua.
local written = pcall('PEXPIRE', grant, ARGV[3])
if type(written) == 'table' then return written end
if holder ~= ARGV[1] then return 0 end
local before = call('PTTL', lock)
call('PEXPIRE', lock, ARGV[2])
if before >= 0 and before <= tonumber(ARGV[2]) then return 1 end

-- The lease ends earlier than the waiters know.
--#include waiters.lua
--#include hint_first.lua
hint_first(ARGV[2])
return 1
--#file fence.lua
-- fence.lua: writes `record`, which begins with the server's time, to `grant` for `kept` ms.
-- Defines `fence`: that time, or the last fence plus one if that is greater.

local fence = now_us
local last = pcall('SET', grant, record, 'PX', kept, 'GET')
-- Compared as text: both begin with sixteen digits, and the record goes on after them.
if last and (type(last) == 'table' or last >= fence) then
  -- A value of another type, or one without a fence, is replaced.
  last = type(last) == 'string' and string.match(last, '^%d+ ')
  if last and #last == 17 then fence = string.format('%.0f', last + 1) end
  call('SET', grant, fence .. string.sub(record, 17), 'PX', kept)
end
--#file gate.lua
-- gate.lua: sets `settles` to the ms for which this lock must not be granted, if there are any.
-- Left out of the scripts for a server that cannot have forgotten grants.

local era_key = KEYS[5]
--#include era.lua
if not left then
  return redis.error_reply('SETTLING nobody has asked this server yet whether it may have forgotten grants')
end
if left > 0 and not (pause and pcall('GET', KEYS[6]) == pause) then settles = left end
--#file hand_to.lua
-- hand_to.lua: gives the lock to `waiter`, which was just taken out of the queue. Defines `handed`,
-- its token; nil if the waiter is dead. All checks come before the first write and the message.

local lease, kept, length, channel, id, named =
  string.match(waiter, '^(%d+) (%d+) (%d+) (%S+) (%d+) (.*)')
local window, handed = channel and string.match(channel, '^-(%d+)'), nil
if window then
  -- No message reaches it: the lock is kept for it while it counts as alive, and its next poll
  -- takes it.
  local alive_until = call('ZSCORE', seen, waiter) or 0
  local left = alive_until - time[1] * 1000 - math.floor(time[2] / 1000)
  if left <= 0 then
    call('ZREM', seen, waiter)
  else
    -- It counts as alive by a clock that may have been set back since. Its entry stays in `seen`,
    -- so that its next poll knows that the lock was kept for it and that the lease begins then.
    handed = string.sub(named, 1, length)
    call('SET', lock, handed, 'PX', math.min(left, tonumber(window)))
  end
elseif channel then
  --#include listener.lua
  if not is_deserted then
    handed = string.sub(named, 1, length)
    call('SET', lock, handed, 'PX', lease)
    local record = now_us .. ' ' .. length .. ' ' .. named
    --#include fence.lua
    -- If this user may not publish, the waiter finds that it has the lock at its next poll.
    pcall(PUBLISH, channel,
      id .. ' ' .. now_us .. ' ' .. fence .. ' ' .. lease .. ' ' .. length .. ' ' .. handed .. lock)
  end
end
--#file hint_all.lua
-- hint_all.lua: a waiter that has queued before finds the queue empty, so the server lost its data.
-- The other waiters do not know that they lost their place: every process gets a hint to ask again.

-- In a cluster each slot has channels of its own.
local slot = string.match(me, '^%d+ %d+ %d+ (redismutex:{%d+}:)')
local channels = pcall('PUBSUB', slot and 'SHARDCHANNELS' or 'CHANNELS', (slot or 'redismutex:') .. '*')
for _, channel in ipairs(channels) do publish(channel, '0 0 0 0 0 ' .. lock) end
--#file hint_first.lua
-- hint_first.lua: tells the first waiter of two processes how long the holder's lease lasts now. A
-- waiter sleeps by the lease that it last heard of, and all waiters of a process die together. If
-- the process `led` was first before, and the lease ends no earlier than it did, the second process
-- needs no hint.

local function hint_first(left, led)
  -- No search for a second process goes deeper into the queue.
  local SEARCHED = 4000
  local told, from, size = nil, 0, 10
  while from < SEARCHED do
    local waiters = pcall('ZRANGE', queue, from, from + size - 1)
    -- In a slot that moves, a queue that was emptied just now is the new owner's to look at.
    if waiters.err then return end
    for _, waiter in ipairs(waiters) do
      local length, channel, id, start = string.match(waiter, '^%d+ %d+ (%d+) (%S+) (%d+) ()')
      if channel and channel ~= told then
        local token = string.sub(waiter, start, start + length - 1)
        local message = id .. ' 0 0 ' .. left .. ' ' .. length .. ' ' .. token .. lock
        if string.sub(channel, 1, 1) ~= '-' then publish(channel, message) end
        if told or channel == led then return end
        told = channel
      end
    end
    if #waiters < size then return end
    from, size = from + size, 500
  end
end
--#file inspect.lua
-- inspect.lua: who holds the lock and who waits. Changes nothing.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), last (see once_begin.lua), and, if the server
--         may have forgotten grants, era (see era.lua)
-- ARGV[1] most  how many waiters to list
-- returns {server time us, token or nil, left ms, grant or nil, number of waiters,
--          {waiter, ticket, waiter, ticket, ...}, last run or nil, era record or nil}

local time = redis.call('TIME')
local last = tonumber(ARGV[1]) - 1
return {
  time[1] * 1000000 + time[2],
  redis.call('GET', KEYS[1]),
  redis.call('PTTL', KEYS[1]),
  redis.call('GET', KEYS[4]),
  redis.call('ZCARD', KEYS[2]),
  last >= 0 and redis.call('ZRANGE', KEYS[2], 0, last, 'WITHSCORES') or {},
  redis.call('GET', KEYS[5]),
  KEYS[6] and redis.call('GET', KEYS[6]),
}
--#file keys.lua
-- keys.lua: the keys of a lock, and the formats of their contents.
--
-- KEYS[1] lock    the lock record: a plain string, the owner token of the holder
-- KEYS[2] queue   sorted set: waiter -> ticket (server time in us at first arrival)
-- KEYS[3] seen    sorted set: waiter that polls -> server time in ms until which it counts as alive
-- KEYS[4] grant   string: the last grant, "<fence> <length of token> <token><label>"
--
-- A waiter is "<expiry ms> <ms that its fence is kept> <length of token> <channel> <id>
-- <token><label>"; one that polls has "-<window ms>" for a channel.
--
-- A message is "<id> <time us> <fence> <expiry ms> <length of token> <token><lock>". With a time
-- and a fence of 0 it is a hint, not a grant: this waiter is among the first now, and the holder's
-- lease ends in <expiry ms>. With an id of 0 and no token the hint is for all who wait for the
-- lock.

local lock, queue, seen, grant = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local call, pcall = redis.call, redis.pcall
--#file listener.lua
-- listener.lua: defines `is_deserted`, whether nobody on this server listens to `channel`: its
-- process is dead, or at another server. `deserted` keeps such channels; nil while there is none.

--#include channel.lua
local is_deserted = deserted and deserted[channel]
if not is_deserted and pcall('PUBSUB', NUMSUB, channel)[2] == 0 then
  deserted = deserted or {}
  is_deserted, deserted[channel] = true, true
  -- A living process may still be connected to a server that was demoted: replication carries this
  -- there.
  pcall(PUBLISH, channel, '0 0 0 0 0 ' .. lock)
end
--#file lock_only.lua
-- lock_only.lua: the whole protocol with the lock record alone, for a user who may not touch the
-- companion keys, and for a cluster's slot while it moves. No queue: waiters poll. The fence is the
-- server's time.
--
-- KEYS[1] lock    the lock record
-- ARGV[1] verb    acquire, adopt, renew, extend, release or inspect
-- ARGV[2] token   owner token
-- ARGV[3] expiry  ms
-- ARGV[4] giver   adopt: the owner token under which the lock stands
-- returns what the script of that verb returns

-- Redis 6 needs this to write after it has read the clock; newer servers do it anyway.
if redis.replicate_commands then redis.replicate_commands() end
local lock, verb, token, expiry, giver = KEYS[1], ARGV[1], ARGV[2], ARGV[3], ARGV[4]
local call, pcall = redis.call, redis.pcall

local holder = pcall('GET', lock)
if type(holder) == 'table' then return holder end
if verb == 'inspect' then
  local time = call('TIME')
  return { time[1] * 1000000 + time[2], holder, call('PTTL', lock), false, 0, {} }
end
-- The holder hears yes only after a write: a replica, whose data may be old, refuses it instead of
-- answering.
if holder == token and verb ~= 'extend' then
  -- A lease that lasts for longer is left as it is.
  expiry = math.max(tonumber(expiry), call('PTTL', lock))
end
if verb == 'acquire' or verb == 'adopt' then
  --#include clock.lua
  local is_free = not holder and verb == 'acquire' or verb == 'adopt' and holder == giver
  if not is_free and holder ~= token then return { now_us, call('PTTL', lock), 0, 1 } end
  local set = pcall('SET', lock, token, 'PX', expiry)
  return set.err and set or now_us
end
if holder ~= token then return 0 end
if verb == 'release' then return pcall('DEL', lock) end
return pcall('PEXPIRE', lock, expiry)
--#file once_begin.lua
-- once_begin.lua: begin the run that is due, unless it had its turn. The start is noted in the same
-- step, so a host that dies has had its turn. Idempotent by owner token.
--
-- KEYS[1] lock    the lock record
-- KEYS[2] last    string: the last run, "<due ms> <started ms> <finished ms> <tries> <exit code>
--                 <length of token> <token><label>"; finished is 0 while it runs, tries is 0 if it
--                 did not begin after all
-- ARGV[1] token   owner token of the holder; empty: only look
-- ARGV[2] due     ms: since when the run is due, by the server's clock
-- ARGV[3] next    ms: when the next one will be
-- ARGV[4] tries   how often the run may begin: again only where it failed
-- ARGV[5] kept    ms that the record is kept
-- ARGV[6] owner   " <length of token> <token><label>"
-- returns {what, server time ms, last run or nil, 1 where that is under way, else 0}; what is
--         run     it has begun
--         done    it had its turn
--         wait    it is due, and the lock is not ours
--         other   at this time another one is due

-- Redis 6 needs this to write after it has read the clock; newer servers do it anyway.
if redis.replicate_commands then redis.replicate_commands() end
local call, token, due = redis.call, ARGV[1], ARGV[2]
local time = call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local holder, record = call('GET', KEYS[1]), call('GET', KEYS[2])

local last, finished, tries, code, length, start =
  string.match(record or '', '^(%d+) %d+ (%d+) (%d+) (%d+) (%d+) ()')
local runner = last and string.sub(record, start, start + length - 1)
local function answer(what)
  return { what, now, record, runner and runner == holder and finished == '0' and 1 or 0 }
end

if now < tonumber(due) or now >= tonumber(ARGV[3]) then return answer('other') end
local begun = last and tries ~= '0'
if begun and last == due then
  -- The reply was lost, and it is asked again.
  if runner == token and token ~= '' then return answer('run') end
  if finished ~= '0' and code == '0' or tonumber(tries) >= tonumber(ARGV[4]) then return answer('done') end
elseif begun and tonumber(last) > tonumber(due) then
  -- The server's clock was set back, or another calendar was used.
  return answer('done')
else
  tries = 0
end
if token == '' or holder ~= token then return answer('wait') end
record = string.format('%s %.0f 0 %.0f 0', due, now, tries + 1) .. ARGV[6]
call('SET', KEYS[2], record, 'PX', ARGV[5])
return { 'run', now, record, 1 }
--#file once_end.lua
-- once_end.lua: note when and how a run ended, if it is still the last one. One that did not begin
-- after all gives its try back.
--
-- KEYS[1] lock, KEYS[2] last (see once_begin.lua)
-- ARGV[1] token   owner token under which the run began
-- ARGV[2] code    its exit code; 0: it did what it should; empty: it did not begin
-- returns 1 noted, 0 the last run is another one

if redis.replicate_commands then redis.replicate_commands() end
local record = redis.call('GET', KEYS[2])
local due, started, finished, tries, length, start =
  string.match(record or '', '^(%d+) (%d+) (%d+) (%d+) %d+ (%d+) ()')
if not due or string.sub(record, start, start + length - 1) ~= ARGV[1] then return 0 end
-- The reply was lost, and it is asked again.
if finished ~= '0' then return 1 end
local code, rest = ARGV[2], string.sub(record, start)
if code == '' then
  -- Nobody's run from now on, so that a second request takes no other try back.
  tries, code, length, rest = string.format('%.0f', tries - 1), '0', '0', string.sub(rest, length + 1)
else
  local time = redis.call('TIME')
  finished = string.format('%.0f', time[1] * 1000 + math.floor(time[2] / 1000))
end
local head = table.concat({ due, started, finished, tries, code, length }, ' ')
redis.call('SET', KEYS[2], head .. ' ' .. rest, 'KEEPTTL')
return 1
--#file place.lua
-- place.lua: the place of the waiter `me`, which decides when it asks again.

-- How many of the first waiters are looked at at a time, to find out who watches the holder.
local WATCHERS_AMONG = 10

-- Takes the first waiters out of the queue whose process is dead: while the lock is held, nobody
-- else does, and the others would think that they wait behind them. Returns our rank.
local function bury_dead()
  local alive, deserted = { [channel_of(me) or ''] = true }, nil
  for _ = 1, 10 do
    local found = false
    for _, waiter in ipairs(call('ZRANGE', queue, 0, WATCHERS_AMONG - 1)) do
      local channel = channel_of(waiter)
      if channel and not alive[channel] and string.sub(channel, 1, 1) ~= '-' then
        --#include listener.lua
        if is_deserted then found = call('ZREM', queue, waiter) else alive[channel] = true end
      end
    end
    if not found then break end
  end
  return call('ZRANK', queue, me)
end

-- All waiters of a process die together. So the place is the number of other processes before this
-- waiter: they wake earlier when the holder's lease ends. Behind a waiter of its own process, or
-- four other processes, the place is the rank.
local function place_of(rank)
  if rank < 2 then return rank end
  local mine, known, others = channel_of(me), {}, 0
  for _, waiter in ipairs(call('ZRANGE', queue, 0, WATCHERS_AMONG - 1)) do
    if waiter == me then break end
    local channel = channel_of(waiter)
    if channel == mine then return rank end
    if channel and not known[channel] then
      known[channel], others = true, others + 1
    end
  end
  -- Its own process may also be right before it.
  local from = math.max(WATCHERS_AMONG, rank - WATCHERS_AMONG)
  for _, waiter in ipairs(from < rank and call('ZRANGE', queue, from, rank - 1) or {}) do
    if channel_of(waiter) == mine then return rank end
  end
  return others < 4 and others or rank
end
--#file release.lua
-- release.lua: give the lock back, or give up waiting for it. Hands the lock to the next live
-- waiter in the same step.
--
-- KEYS    lock, queue, seen, grant (see keys.lua)
-- ARGV[1] token   owner token of this acquisition
-- ARGV[2] waiter  this acquisition's entry in the queue, to be taken out; absent: it never queued;
--                 empty: it never queued, but may be restoring its lock at this server
-- returns 1 it was ours and is released, 0 it was not ours (only the queue entry was removed)

--#include keys.lua
local me = ARGV[2]

local holder = pcall('GET', lock)
local is_ours = holder == ARGV[1]
local waiting = is_ours and not me and pcall('ZCARD', queue)
-- Without a waiter nothing is granted, so forgotten grants do not matter.
if waiting == 0 then return call('DEL', lock) end
local not_ours = not is_ours and type(holder) == 'table' and holder or 0

local settles, rank = nil, false
--#include clock.lua
--#include gate.lua
if me and me ~= '' then
  rank = call('ZRANK', queue, me)
  call('ZREM', queue, me)
  call('ZREM', seen, me)
end

if is_ours and not settles then
  -- A waiter that has waited for longer has read its place, and sleeps by it.
  local SLOW_US = 250000
  -- The ticket of a single waiter is not needed, and formatting it is slow. A value of another type
  -- under the queue's name counts as an empty queue.
  local head = waiting == 1 and call('ZRANGE', queue, '0', '0') or pcall('ZPOPMIN', queue)
  if waiting == 1 then call('DEL', queue) end
  local was_first, deserted = true, nil
  while head[1] do
    local waiter, ticket = head[1], head[2]
    -- If the new holder has waited for long, the waiters behind it sleep by the old holder's lease.
    local known = ticket and now_us - ticket > SLOW_US and call('PTTL', lock)
    --#include hand_to.lua
    if handed then
      if not known then return 1 end
      --#include waiters.lua
      --#include hint_first.lua
      local lasts = call('PTTL', lock)
      hint_first(lasts, was_first and lasts >= known and channel)
      return 1
    end
    -- That process is dead. The next holder may be of the other process that watched, so hint_first
    -- has to find a new one.
    head, was_first = pcall('ZPOPMIN', queue), false
  end
  return call('DEL', lock)
end

--#include waiters.lua
--#include hint_first.lua
if settles then
  -- Nothing is handed on: the server may have forgotten who is next.
  if is_ours then
    call('DEL', lock)
    -- A request of the holder to restore its record may still be under way. The fence without a
    -- token refuses it.
    local last = pcall('GET', grant)
    local fence, start = string.match(type(last) == 'string' and last or '', '^(%d+) %d+ ()')
    if fence and string.sub(last, start, start + #holder - 1) == holder then
      call('SET', grant, fence .. ' 0 ', 'PX', 600000)
    end
  end
  if is_ours or rank == 0 then hint_first(settles) end
  return is_ours and 1 or not_ours
end

-- The first waiters of two processes watch the holder. Whether the one that left was among them:
-- all before it are of one other process.
local function has_watched()
  local mine, first = channel_of(me), nil
  local from, size = 0, 10
  while from < rank do
    for _, waiter in ipairs(call('ZRANGE', queue, from, math.min(from + size, rank) - 1)) do
      local channel = channel_of(waiter)
      first = first or channel
      if channel == mine or channel ~= first then return false end
    end
    from, size = from + size, 500
  end
  return true
end

-- A watcher gave up: the next one has to watch the holder from now on.
if rank and has_watched() then hint_first(0, rank == 0 and channel_of(me)) end
return not_ours
--#file renew.lua
-- renew.lua: let the lease last for expiry at least. Never makes a record that is gone.
--
-- A renewal that arrives late, over another connection than an extension, must not cut that short.
--
-- KEYS[1] lock, KEYS[2] grant (see keys.lua)
-- ARGV[1] token   owner token of the holder
-- ARGV[2] expiry  ms from now
-- ARGV[3] kept    ms that the last fence is kept
-- returns 1 it lasts for expiry at least, 0 not ours

-- First a write: a replica, whose data may be old, refuses it instead of answering.
local kept = redis.pcall('PEXPIRE', KEYS[2], ARGV[3])
if type(kept) == 'table' then return kept end
local holder = redis.pcall('GET', KEYS[1])
if type(holder) == 'table' then return holder end
if holder ~= ARGV[1] then return 0 end
-- Always a write: replicas that acknowledge it have the lock, too.
redis.call('PEXPIRE', KEYS[1], math.max(redis.call('PTTL', KEYS[1]), ARGV[2]))
return 1
--#file restore.lua
-- restore.lua: a valid holder shows itself while the server settles. A record that the server has
-- forgotten is put back. So is a vote that the holder never had: without it, the lock would end
-- with one of the servers that did vote.
--
-- KEYS    lock, queue, seen, grant, era, shown (see keys.lua and era.lua)
-- ARGV[1] token    owner token of the holder
-- ARGV[2] expiry   ms from now
-- ARGV[3] owner    what follows the fence in the grant record
-- ARGV[4] kept     ms that the last fence is kept
-- ARGV[5] fence    of the holder's grant
-- ARGV[6] history  as the server named it on this connection before the holder was seen to be valid
-- ARGV[7] vote     0: this server decides alone; 1: it votes with others; 2: and a majority has
--                  renewed the lease since this server first refused to
-- returns 1 it lasts for expiry at least, 0 not ours

--#include keys.lua
--#include clock.lua

-- Before any answer a write: a replica refuses it.
local kept = pcall('PEXPIRE', grant, ARGV[4])
if type(kept) == 'table' then return kept end
local holder = pcall('GET', lock)
if type(holder) == 'table' then return holder end
local era_key = KEYS[5]
--#include era.lua
local settles = left and left > 0 and history == ARGV[6]
local has_shown = pause and pcall('GET', KEYS[6]) == pause

local last = pcall('GET', grant)
local fence, length, start = string.match(type(last) == 'string' and last or '', '^(%d+) (%d+) ()')
fence = tonumber(fence or 0)
local function names(token)
  return start and tonumber(length) == #token and string.sub(last, start, start + #token - 1) == token
end
local votes, is_owed = ARGV[7] ~= '0', ARGV[7] == '2'
-- A free lock that was ours here may have been released by force, unless a majority says otherwise.
local lacks_vote = votes and left == 0 and not holder and (is_owed or not names(ARGV[1]))

if holder == ARGV[1] then
  if call('PTTL', lock) < tonumber(ARGV[2]) then call('PEXPIRE', lock, ARGV[2]) end
elseif not (settles or lacks_vote) or (has_shown and not holder) then
  -- What the server knew during this pause and has no more was released, or taken away.
  return 0
else
  -- A lock that is kept for a waiter until its next poll has no holder.
  local function is_kept()
    for _, waiter in ipairs(call('ZRANGE', seen, 0, -1)) do
      local size, from = string.match(waiter, '^%d+ %d+ (%d+) %S+ %d+ ()')
      if size and string.sub(waiter, from, from + size - 1) == holder then return true end
    end
    return false
  end
  -- The record of somebody earlier: the server had not heard of the grants since. A vote stays: who
  -- has it may get the others yet, and fences of several servers do not tell who came later.
  if holder and (votes or not (fence < tonumber(ARGV[5]) and (names(holder) or is_kept()))) then return 0 end
  -- A later grant, or this one's release. That may have been by force.
  if not holder and fence >= tonumber(ARGV[5]) and not (is_owed or names(ARGV[1])) then return 0 end
  call('SET', lock, ARGV[1], 'PX', ARGV[2])
  -- The last fence may be greater than the holder's: this server voted last, executed a repeated
  -- request, or gave its vote to a rival for a moment.
  call('SET', grant, string.format('%.0f', math.max(fence, ARGV[5])) .. ARGV[3], 'PX', ARGV[4])
  -- As far as the server knows, the holder may still wait.
  for _, waiter in ipairs(call('ZRANGE', queue, 0, 99)) do
    local size, from = string.match(waiter, '^%d+ %d+ (%d+) %S+ %d+ ()')
    if size and string.sub(waiter, from, from + size - 1) == ARGV[1] then
      call('ZREM', queue, waiter)
      call('ZREM', seen, waiter)
    end
  end
end
-- A vote that this server has forgotten may still count for somebody else.
if settles and pause and not votes then
  call('SET', KEYS[6], pause, 'PX', ARGV[4])
  --#include waiters.lua
  --#include hint_first.lua
  -- Waiters that came before meant to sleep until the pause is over. Now only this lease counts.
  if not has_shown then hint_first(call('PTTL', lock)) end
end
return 1
--#file settle.lua
-- settle.lua: which history this server is in, and for how long it settles. Begins to settle where
-- that is a new one: after a failover, after a restart, or where the data is another server's.
--
-- KEYS[1] era      the era record (see era.lua); absent: the server has no slot to keep one in
-- ARGV[1] longest  ms: no lease is longer
-- ARGV[2] known    the history that the client knew before; empty: none
-- ARGV[3] replicas '-': replicas need not confirm; otherwise the history that enough of them have
--                  confirmed, or '' if there is none yet
-- ARGV[4] history, ARGV[5] since, ARGV[6] state
--                  the record of the server itself, if KEYS[1] belongs to one slot of a cluster.
--                  ARGV[4] 'service' instead: another server may have been the primary before.
--                  Or 'shard': KEYS[1] speaks for a server of a cluster, and ARGV[5] names the era
--                  records that may have done so before, with spaces between them
-- ARGV[7] speaks   '1': that slot speaks for the server from now on
-- returns {history, ms for which the server settles, longest lease in ms, since, state}; the
--         history is empty if this user may not run INFO

-- The record of a slot: a slot that moves to another server brings it along, and settles there. One
-- that was not used for so long has nothing to wait for.
local SLOT_KEPT_MS = 3600000
local KEPT_MS = 2592000000

local call, pcall = redis.call, redis.pcall
local info = pcall('INFO', 'replication')
if type(info) ~= 'string' then return { '', 0, ARGV[1], '0', '2' } end
if not string.find(info, 'role:master', 1, true) then return redis.error_reply('READONLY this server is a replica') end
local history = string.match(info, 'master_replid:(%x+)')
--#include clock.lua

local function read(key)
  local record = key and pcall('GET', key)
  return string.match(type(record) == 'string' and record or '', '^(%x+) %d+ (%d+) (%d+) ([012])$')
end
local known, since, longest, state = read(KEYS[1])
longest = math.max(longest or 0, ARGV[1])
-- The clock may have been set back.
if known == history and since > now_us then since = now_us end
local function left() return math.max(0, math.floor((since - now_us) / 1000) + longest + 1) end

-- The latest instant at which the server can have started: its uptime is rounded, and perhaps up.
local function started()
  local seconds = string.match(call('INFO', 'server'), 'uptime_in_seconds:(%d+)')
  return string.format('%.0f', now_us - math.max(0, (seconds or 0) - 1) * 1000000)
end

-- Whether this history began with a restart, because no replica can have taken over. The first
-- replica makes a promoted server forget that it was promoted.
local function began_with_restart()
  -- A replica that restarts as a primary shows no sign of having taken over.
  if ARGV[4] == 'service' then return false end
  local no_replicas = { 'connected_slaves:0\r', 'repl_backlog_active:0\r', 'master_replid2:' .. string.rep('0', 40) }
  for _, word in ipairs(no_replicas) do
    if not string.find(info, word, 1, true) then return false end
  end
  return true
end

local needs_replicas, server_since, server_state = ARGV[3] ~= '-', nil, nil
-- If another slot has a record of an earlier history: when the last pause in such a record began.
local earlier_since = nil
if ARGV[4] == history then
  server_since, server_state = ARGV[5], ARGV[6]
elseif ARGV[4] == 'shard' and known ~= history and ARGV[2] ~= history then
  -- The slot may have just arrived: the server's pause is then recorded in another one. Keys of
  -- other slots cannot be declared; a server that refuses them counts as one without such records.
  for key in string.gmatch(ARGV[5], '%S+') do
    local other, other_since, _, other_state = read(key)
    local counts = other_state == '1' or (other_state == '2' and ARGV[2] == '' and not needs_replicas)
    if other == history and counts and other_since <= now_us then
      server_since, server_state = other_since, other_state
      if other_state == '1' then break end
    elseif other and other ~= history then
      local began = other_state == '2' and '' or other_state == '1' and other_since or now_us
      if began >= (earlier_since or '') then earlier_since = began end
    end
  end
end

local is_slot = server_state ~= nil
if known == history then
  local is_open = state == '0' or (state == '2' and left() > 0)
  -- A pause of the server that began before the slot came says nothing of the slot.
  if is_open and is_slot and server_state == '1' and since <= server_since then
    since, state = server_since, '1'
  elseif state == '0' then
    -- Until enough replicas follow this server, the one before it may still have leases
    -- acknowledged.
    if not needs_replicas or ARGV[3] == history then since, state = now_us, '1' end
  elseif is_open and needs_replicas then
    state = '0'
  elseif is_open and ARGV[2] ~= '' and ARGV[2] ~= history then
    since, state = now_us, '1'
  end
elseif is_slot and (not known or string.find(info, 'master_replid2:' .. known, 1, true)) then
  -- It was here before the server's last failover, or was not used for long: it stands as the
  -- server does.
  since, state = server_since, server_state
elseif is_slot and state ~= '0' and (state == '2' or now_us - since > 2000 * longest) then
  -- It came with all its locks from a server that had settled. That one has another clock, so twice
  -- the time has to be over. Or this server has restarted with old data: it stands as the server
  -- does, and waits for all that was granted before the start.
  since, state = server_state == '2' and started() or server_since, server_state == '0' and '0' or '1'
elseif needs_replicas then
  since, state = now_us, '0'
else
  -- Without any record there is nothing to forget, but for somebody who was here before, or where
  -- the server has taken over from another one, of whose last writes it may not have heard.
  local before = string.match(info, 'master_replid2:(%x+)') or ''
  local may_forget = earlier_since or known or ARGV[2] ~= '' or string.find(before, '[^0]')
  local start = began_with_restart() and started() or now_us
  -- The slot has come from a server that had not settled, or the data was lost while this one ran.
  if is_slot or ARGV[2] == history or state == '0' then start = now_us end
  -- A pause that goes on here under another name.
  if state == '1' and since > start then start = since end
  if earlier_since and earlier_since > start then start = earlier_since end
  since, state = start, may_forget and '1' or '2'
end

local over = since
if state == '0' then
  over = string.rep('9', 16)
elseif state == '1' then
  over = string.format('%.0f', since + (longest + 1) * 1000)
end
-- Always a write, once a day by every client.
local kept = ARGV[4] == history and ARGV[7] ~= '1' and math.max(SLOT_KEPT_MS, 2 * longest) or KEPT_MS
local record = string.format('%s %s %s %d %s', history, over, since, longest, state)
if KEYS[1] then call('SET', KEYS[1], record, 'PX', kept) end
return { history, state == '2' and 0 or state == '0' and longest or left(), longest, since, state }
--#file take_over.lua
-- take_over.lua: the lock is the caller's already, or free while others wait. Returns the fence, or
-- sets `holder` to the waiter that gets the lock.

--#include waiters.lua
--#include hint_first.lua

local function granted()
  if me then
    call('ZREM', queue, me)
    call('ZREM', seen, me)
  end
  local record = now_us .. owner
  --#include fence.lua
  return fence
end

if holder then
  -- A reply or a message was lost on its way, or the lock was kept for a waiter that polls, for as
  -- long as that counted as alive. This may also be a request that arrives late, after the lease
  -- was extended.
  local was_kept, before = me and call('ZREM', seen, me) == 1, call('PTTL', lock)
  if was_kept or before < tonumber(expiry) then call('PEXPIRE', lock, expiry) end
  local fence = granted()
  if was_kept and before > tonumber(expiry) then hint_first(expiry) end
  return fence
end

-- The holder died: the first to ask runs the hand-off for everybody.
local deserted
while not holder do
  local waiter = call('ZRANGE', queue, 0, 0)[1]
  if not waiter or waiter == me then
    local set = pcall('SET', lock, token, 'PX', expiry)
    if set.err then return set end
    if not waiter and has_queued then
      --#include hint_all.lua
    end
    -- Leave the queue first: the caller must not be one of the two that get a hint.
    local fence = granted()
    hint_first(expiry)
    return fence
  end
  call('ZREM', queue, waiter)
  --#include hand_to.lua
  holder = handed
end
-- The new holder may have been the last waiter.
has_queue = false
-- It may be the caller itself, if this is an earlier request that arrives late.
if holder == token then call('PEXPIRE', lock, expiry) end
hint_first(call('PTTL', lock))
if holder == token then return granted() end
--#file waiters.lua
-- waiters.lua: the processes of waiters.

local function publish(channel, message)
  --#include channel.lua
  return pcall(PUBLISH, channel, message)
end

-- The channel of a waiter's process; of one that polls "-<window ms>".
local function channel_of(waiter)
  return string.match(waiter, '^%d+ %d+ %d+ (%S+)')
end
