--#file acquire.lua
-- acquire.lua: take the lock, or wait for it in the queue. Idempotent by owner token.
--
-- KEYS    lock, queue, seen, grant (see keys.lua)
-- ARGV[1] token   owner token of this acquisition
-- ARGV[2] expiry  ms that the lease lasts
-- ARGV[3] owner   the grant record after the fence: " <length of token> <token><label>"
-- ARGV[4] kept    ms for which the grant record is kept
-- ARGV[5] waiter  this acquisition's entry in the queue; absent: do not queue
-- ARGV[6] window  ms for which a polling waiter counts as alive; 0 or absent: it is subscribed
-- ARGV[7] ticket  server time in us at which this waiter first queued; 0 or absent: it has not yet
-- ARGV[9] first   an earlier entry of this waiter, which `waiter` replaces at the same position
-- returns fence                                granted: the lease lasts for expiry
--         -server time us                      busy
--         {server time us, left ms, place, foreign}
--         busy, to a waiter that has queued before. left: -1 if the record has no expiry; place:
--         how many waiters would notice the holder's death before this one; foreign: 1 if no script
--         granted the lock, so its release wakes no waiter, and 2 if scripts cannot publish
--         {server time us, left ms, place, 0, ms}  the failover pause lasts for another ms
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

local first_ticket = ARGV[9] and has_queue and pcall('ZSCORE', queue, ARGV[9])
if type(first_ticket) == 'string' then
  local added = pcall('ZADD', queue, 'NX', first_ticket, me)
  if type(added) == 'table' then return added end
  call('ZREM', queue, ARGV[9])
end

-- It is a grant if the lock is free, or if this token already has it (the reply was lost).
local is_grant, pause_left = not holder or holder == token, nil
if is_grant then
  --#include gate.lua
end
if is_grant and not pause_left then
  if not (holder or has_queue or has_queued) then
    local taken = pcall('SET', lock, token, 'PX', expiry)
    if taken.err then return taken end
    local record = now_us .. owner
    --#include fence.lua
    return fence
  end
  --#include take_over.lua
end

local holder_left = nil
--#include enqueue.lua
--#file acquire_batch.lua unchanged
--#file adopt.lua unchanged
--#file amend.lua
-- amend.lua: ends a failover pause or sets its length, at an operator's request.
--
-- KEYS[1] era      an era record (see era.lua)
-- ARGV[1] history  the replication id that the operator has seen
-- ARGV[2] scope    'server': the record describes the server; 'slot': one slot of a cluster node
-- ARGV[3] longest  the new length in ms, or '' to end the pause
-- ARGV[4] client   the operator's name, stored with a new length
-- returns 1 done, 0 the replication id has changed, or a pause prevents a new length

-- The start of an ended pause, in 2001. Older clients reopen a pause in state 2, or one whose end
-- alone was moved. No longer lease revives a pause that began this long ago, and no slot move does.
local LONG_AGO = '1000000000000000'

--#include role.lua
--#include clock.lua
--#include records.lua

if type(info) ~= 'string' or not string.find(info, 'master_replid:' .. ARGV[1], 1, true) then return 0 end
local is_server = ARGV[2] == 'server'
local record = read_era(KEYS[1])
-- A slot without a record inherits from its server.
if not record then return is_server and 0 or 1 end
local lineage = is_server and read_lineage(KEYS[1]) or {}
local history, since, longest, state = record.history, record.since, record.longest, record.state

if ARGV[3] == '' then
  -- A late proof would bring back the previous primary's pause.
  lineage.former_run = nil
  if since ~= LONG_AGO then lineage.lifted = since end
  history, since, state = ARGV[1], LONG_AGO, PAUSED
else
  local new, is_recent = tonumber(ARGV[3]), now_us - since < 1000 * (longest + 1)
  if history ~= ARGV[1] or state == UNCONFIRMED or (state == PAUSED and is_recent) then return 0 end
  if new > longest and not is_recent then
    -- The pause must stay over with the new length, also for a slot that moves (see inherit.lua).
    since = digits(math.min(tonumber(since), now_us - 2000 * (new + 1000)))
  end
  longest, lineage.longest, lineage.setter = new, ARGV[3], ARGV[4]
end
local kept = math.max(redis.call('PTTL', KEYS[1]), 2 * longest)
write_era(KEYS[1], history, { since = since, state = state }, longest, kept)
if lineage.history == history then write_lineage(KEYS[1], lineage) end
return 1
--#file bookmark.lua
-- bookmark.lua: keeps the bookmark of watchers.lua true after an entry was queued with `score`.

pcall('ZADD', seen, 'XX', 'LT', score, '~bookmark')
--#file channel.lua unchanged
--#file check_era.lua
-- check_era.lua: returns the server's replication id (`history`) and the rest of its failover
-- pause. Starts a pause if the id is new: after a failover or a restart, or with another server's
-- data. It gathers the facts (facts.lua), decides without I/O (decide.lua), and then writes.
--
-- KEYS[1] era      the era record (see era.lua); absent: the server has no slot to keep one in
-- ARGV[1] longest  ms: no lease is longer
-- ARGV[2] known    the replication id that the client saw last, if any, followed by ' restarted' if
--                  the client has seen another server process since
-- ARGV[3] replicas '-': replicas need not confirm; otherwise the replication id that enough of them
--                  have confirmed, or '' if there is none yet
-- ARGV[4] client   the client's name, stored if the client lengthens the pause
-- ARGV[5] scope    what KEYS[1] describes:
--                  'server'   a server that no replica replaces
--                  'service'  a primary that may have replaced another. ARGV[6] and ARGV[7] may
--                             be a replication id, and the ms for which no primary before that
--                             id's can have granted a lock
--                  'shard'    a cluster node, in its home slot. ARGV[6] lists the era keys of
--                             possible former home slots, separated by spaces
--                  'slot'     one slot of a cluster node. ARGV[6] to ARGV[10] are the node's
--                             history, since, state, ancestors and lifted (see records.lua)
--                  'home'     as 'slot', and the slot is the node's new home slot
-- returns {history, rest of the pause in ms, longest lease in ms, since, state, lineage record};
--         history is empty if scripts get no replication id from INFO

-- The expiry of a slot's era record. A slot that was unused for an hour has no lease, and its old
-- record could start a needless pause on the server that the slot moves to.
local SLOT_KEPT_MS = 3600000

--#include role.lua
--#include clock.lua
--#include records.lua
--#include facts.lua
--#include lineage.lua
--#include inherit.lua
--#include decide.lua

local key = KEYS[1]
local facts = gather_facts(key, ARGV, info, now_us)
local longest = facts.longest
if not facts.history then
  -- Without a replication id no failover is detected: report only a pause that others recorded.
  local record = facts.record
  local is_paused = record and record.state == PAUSED and record.since <= now_us
  return { '', is_paused and pause_left(record, longest, now_us) or 0, longest, '0', PRISTINE, '' }
end

local lineage, is_same_primary = next_lineage(facts)
local pause = decide(facts, lineage, is_same_primary)
local left = pause_left(pause, longest, now_us)

-- Always write, which renews the records' expiry. Every client calls this at least once a day.
local lineage_record = ''
if facts.is_plain_slot then
  write_era(key, facts.history, pause, longest, math.max(SLOT_KEPT_MS, 2 * longest))
elseif key then
  write_era(key, facts.history, pause, longest, KEPT_MS)
  lineage.cause = pause.cause or lineage.cause
  lineage_record = write_lineage(key, lineage)
end
if pause.replaces and left > 0 then
  write_inherited(key, facts.history, pause, pause.state == UNCONFIRMED and SLOT_KEPT_MS or left)
end
return { facts.history, left, longest, pause.since, pause.state, lineage_record }
--#file clock.lua unchanged
--#file decide.lua
-- decide.lua: the failover decision, without I/O. The numbers are the rows of the table in
-- docs/protocol.md. The result is a pause, with a `cause` if lineage.lua cannot know it.

-- `since`, or the start of `pause` if that is later: a pause under an older replication id goes on.
local function not_before(pause, since)
  return pause and pause.state == PAUSED and pause.since > since and pause.since or since
end

-- The record names the server's replication id, and has the pause `recorded`.
local function decide_in_same_history(facts, lineage, recorded)
  local node, caller, now = facts.node, facts.caller, facts.now
  -- If the pause begins in the future, the clock was set back: it begins anew.
  local pause = recorded.since > now and { since = now, state = recorded.state } or follow_node(recorded, facts)
  -- Whether a pause may still be needed for what happened at `since`.
  local is_open = pause.state == UNCONFIRMED
    or (pause.state == PRISTINE and leases_left(pause.since, facts.longest, now) > 0)

  if not is_open then return pause end -- 1
  -- The slot takes the node's pause only if that began after the slot arrived.
  if node and node.state == PAUSED and pause.since <= node.since then -- 2
    return { since = node.since, state = PAUSED }
  end
  if pause.state == UNCONFIRMED then
    -- Until enough replicas follow this server, the previous primary may get leases acknowledged.
    if facts.needs_replicas and not facts.is_followed then return pause end -- 3
    -- The lineage has kept the previous primary's pause, if the era record named that primary.
    local since = lineage.former_run and facts.sole_since or now
    local former = { since = lineage.former_since, state = lineage.former_state }
    return { since = since < now and not_before(former, since) or now, state = PAUSED } -- 4
  end
  if facts.needs_replicas then -- 5
    return { since = pause.since, state = UNCONFIRMED, cause = 'replicas' }
  end
  if caller.knew_other and not is_ancestor(lineage, caller.history) then -- 6
    return { since = now, state = PAUSED, cause = 'restart' }
  end
  return pause -- 1
end

-- The latest time at which a server can have granted a lock that this one has forgotten.
local function last_lost_grant(facts)
  local record = facts.record
  local since = facts.now
  if facts.is_restart then since = facts.started end -- 13
  if facts.sole_since and record and record.history == facts.previous then since = facts.sole_since end -- 14
  -- A slot came from a server in its pause, or data was lost without a restart.
  if facts.node or facts.caller.knew_this or (record and record.state == UNCONFIRMED) then since = facts.now end
  since = not_before(record, since)
  if facts.earlier_since and facts.earlier_since > since then since = facts.earlier_since end
  return since
end

local function decide(facts, lineage, is_same_primary)
  local record = facts.record
  if record and record.history == facts.history then return decide_in_same_history(facts, lineage, record) end
  if is_same_primary then -- 7
    return decide_in_same_history(facts, lineage, carried_over(record, facts.longest, facts.now))
  end
  if facts.node then -- 8 to 10
    local is_own = record and (record.history == facts.previous or is_ancestor(lineage, record.history))
    local inherited = pause_from_node(facts, is_own)
    if inherited then return inherited end
  end
  if facts.needs_replicas then return { since = facts.now, state = UNCONFIRMED } end -- 11

  -- Grants may be lost if a record or the client knows an earlier replication id, or the server has
  -- replaced a primary. A slot has no `node` if the id has changed since its node was read.
  local is_slot = facts.scope == 'slot' or facts.scope == 'home'
  local may_forget = is_slot or facts.earlier_since or record or not facts.caller.is_new or facts.has_predecessor
  return { since = last_lost_grant(facts), state = may_forget and PAUSED or PRISTINE } -- 12 and 15
end
--#file enqueue.lua
-- enqueue.lua: the end of an acquire that was not granted. Queues the waiter `me`, if there is one,
-- and returns the busy reply. `holder_left` is the time until the lock may become free without a
-- release; nil: until the lock key expires.

local added, size = 0, 0
if me then
  -- The TTL of the queue is longer than any live waiter sleeps between two attempts.
  local QUEUE_KEPT_MS = '120000'
  --#include score.lua
  added = pcall('ZADD', queue, 'NX', score, me)
  if type(added) == 'table' then return added end
  if window ~= '0' then
    local now_ms = time[1] * 1000 + math.floor(time[2] / 1000)
    call('ZREMRANGEBYSCORE', seen, '-inf', string.format('%.0f', now_ms - QUEUE_KEPT_MS))
    call('ZADD', seen, string.format('%.0f', now_ms + window), me)
    call('PEXPIRE', seen, QUEUE_KEPT_MS)
  end
  if has_queued then size = call('ZCARD', queue) end
  -- A longer TTL says that the queue has a bookmark (see watchers.lua).
  if size > 20 and call('PTTL', queue) > tonumber(QUEUE_KEPT_MS) then
    -- If the clock was set back, even a new ticket may be below it. The second request notices.
    local head = added == 0 and call('ZRANGE', queue, '0', '0')[1]
    local CHANNEL = '^%d+ %d+ %d+ (%S+)'
    if not head or string.match(head, CHANNEL) ~= string.match(me, CHANNEL) then
      --#include bookmark.lua
    end
  elseif has_queued or not has_queue then
    call('PEXPIRE', queue, QUEUE_KEPT_MS)
  end
else
  -- A write without effect, so that a replica refuses instead of answering from stale data.
  local written = pcall('ZREM', seen, '')
  if type(written) == 'table' then return written end
end
if not has_queued then return pause_left and { now_us, pause_left, 0, 0, pause_left } or '-' .. now_us end

--#include waiters.lua
--#include place.lua
if added == 1 and size == 1 then
  --#include hint_all.lua
end
local rank, left, foreign = call('ZRANK', queue, me), holder_left or call('PTTL', lock), 0
if rank > 1 then rank = bury_dead() end
-- Some of the waiters that ask again advance the bookmark, so that a holder finds little to search.
if added == 0 and rank > 0 and rank % 32 == 0 then
  --#include watchers.lua
  watchers(nil, 100)
end
if pause_left then return { now_us, math.max(left, pause_left), place_of(rank), 0, pause_left } end
-- An ACL may refuse a script's PUBLISH, and so does a sharded service behind one address. The
-- channel of this test has no subscriber.
local tested = window == '0' and publish((channel_of(me) or '') .. ':test', '')
if type(tested) == 'table' then
  foreign = 2
elseif rank <= 2 then
  local last = pcall('GET', grant)
  local _, _, start = string.match(type(last) == 'string' and last or '', '$GRANT_RECORD()')
  if not start or string.sub(last, start, start + #holder - 1) ~= holder then foreign = 1 end
end
return { now_us, left, place_of(rank), foreign }
--#file era.lua unchanged
--#file extend.lua
-- extend.lua: replace the length of the lease. Never recreates an expired lock.
--
-- KEYS    lock, queue, seen, grant (see keys.lua)
-- ARGV[1] token   owner token of the holder
-- ARGV[2] expiry  ms from now; replaces the remaining time, even if that is longer
-- ARGV[3] kept    ms for which the grant record is kept
-- ARGV[4] seen_end  optional: the condition for shortening the lease (see stale_cut.lua)
-- returns 1 it lasts for expiry, 0 not ours, or the end of a lease that was not shortened

--#include keys.lua

local holder = pcall('GET', lock)
if type(holder) == 'table' then return holder end
-- Write first, so that a replica refuses instead of answering from stale data.
local written = pcall('PEXPIRE', grant, ARGV[3])
if type(written) == 'table' then return written end
--#include role.lua
if holder ~= ARGV[1] then return 0 end
local before = call('PTTL', lock)
local left, expiry, seen_end = before, ARGV[2], ARGV[4]
--#include stale_cut.lua
call('PEXPIRE', lock, ARGV[2])
if before >= 0 and before <= tonumber(ARGV[2]) then return 1 end

-- The lease now ends earlier than the waiters expect.
--#include waiters.lua
--#include hint_first.lua
hint_first(ARGV[2])
return 1
--#file facts.lua
-- facts.lua: reads all that check_era.lua needs to decide. Times are in us of the server's clock.
--
--   now, scope       the server's time, and the argument `scope`
--   history          master_replid; nil if scripts get none, and then most facts are missing
--   previous         master_replid2
--   has_predecessor  whether `previous` is set, as it is after a promotion
--   record           the era record, or nil
--   longest          the length of the pause in ms: the greater of the record's and the caller's
--   caller           { history, is_new, knew_this, knew_other, name, longest }: what the client saw
--                    last. `longest` is set only if the client lengthens the pause
--   needs_replicas   whether replicas must follow this server before its pause begins
--   is_followed      whether they do
--   sole_since       since when the previous primary cannot have granted, if the caller knows that
--   node             in a cluster, the node's pause if another slot's record has it. If the caller
--                    passed it, also { is_passed, ancestors, lifted }
--   own_pause        the slot's own pause, if the one in `record` is inherited from `node`
--   earlier_since    in a cluster, the latest start of a pause in other slots' records with an
--                    older replication id; '' if those have no pause
--   is_plain_slot    whether the key is a slot's that stores nothing about its node
--   lineage          the lineage record as stored
--   run, bytes_read  run_id, and total_net_repl_input_bytes
--   has_evicted, has_flushed   whether the statistics show that data was lost in this way
--   started          the latest time at which the server's process can have started
--   is_restart       whether `history` surely comes from a restart, and not from a failover

local NO_HISTORY = string.rep('0', 40)

local function info_section(section)
  local text = redis.pcall('INFO', section)
  return type(text) == 'string' and text or ''
end

-- If the slot that stores a node's record has just arrived, the node's pause is recorded in another
-- slot. Such `keys` cannot be declared in KEYS; if the server refuses them, they count as absent.
-- Returns the facts `node` and `earlier_since`.
local function search_former_homes(keys, facts)
  local node, earlier_since
  for key in string.gmatch(keys, '%S+') do
    local other = read_era(key)
    if other and other.history == facts.history then
      local counts = other.state == PAUSED
        or (other.state == PRISTINE and facts.caller.is_new and not facts.needs_replicas)
      if counts and other.since <= facts.now then
        node = other
        if other.state == PAUSED then break end
      end
    elseif other then
      local began = other.state == PRISTINE and '' or other.state == PAUSED and other.since or facts.now
      if began >= (earlier_since or '') then earlier_since = began end
    end
  end
  return node, earlier_since
end

-- The server must show no sign of replicas, because a promoted server clears `master_replid2` when
-- its first one attaches.
local function is_restart(facts, replication)
  -- In a replicated service, a replica may restart as the primary without any sign of a failover.
  if facts.scope == 'service' then return false end
  local no_replicas = { 'connected_slaves:0\r', 'repl_backlog_active:0\r', 'master_replid2:' .. NO_HISTORY }
  for _, word in ipairs(no_replicas) do
    if not string.find(replication, word, 1, true) then return false end
  end
  return true
end

-- A single server that loads a dump gets `master_replid2` and a backlog from it, like a promoted
-- replica. But it has read no replication stream, which only untouched statistics can show.
local function has_loaded_dump(facts, replication, commands)
  if facts.scope ~= 'server' or not facts.has_predecessor or facts.bytes_read ~= '0' then return false end
  for _, command in ipairs({ 'config|resetstat', 'replicaof', 'slaveof' }) do
    if string.find(commands, 'cmdstat_' .. command, 1, true) then return false end
  end
  return string.find(commands, 'cmdstat_info:', 1, true) and string.find(replication, 'repl_backlog_active:1', 1, true)
end

-- `args` are those of check_era.lua, and `replication` is the reply to INFO replication.
local function gather_facts(key, args, replication, now)
  local longest, known, followed, name, scope = args[1], args[2], args[3], args[4], args[5]
  if type(replication) ~= 'string' then replication = '' end
  local history, record = string.match(replication, 'master_replid:(%x+)'), read_era(key)
  local facts = { now = now, scope = scope, history = history, record = record }
  local recorded = record and record.longest or 0
  facts.longest = math.max(recorded, tonumber(longest))
  if not history then return facts end

  facts.previous = string.match(replication, 'master_replid2:(%x+)') or NO_HISTORY
  facts.has_predecessor = facts.previous ~= NO_HISTORY
  facts.needs_replicas, facts.is_followed = followed ~= '-', followed == history
  facts.caller = {
    history = string.match(known, '^%x+'),
    is_new = known == '',
    knew_this = known == history,
    knew_other = known ~= '' and known ~= history,
    name = name,
    longest = facts.longest > recorded and longest or nil,
  }

  if scope == 'service' and args[6] == history then facts.sole_since = digits(now - args[7] * 1000) end

  local is_recorded = record and record.history == history
  if (scope == 'slot' or scope == 'home') and args[6] == history then
    local ancestors = args[9] ~= '' and args[9] or nil
    facts.node = { is_passed = true, since = args[7], state = args[8], ancestors = ancestors, lifted = args[10] }
    facts.is_plain_slot = scope == 'slot'
  else
    facts.lineage = read_lineage(key)
    if scope == 'shard' and not is_recorded and not facts.caller.knew_this then
      facts.node, facts.earlier_since = search_former_homes(args[6], facts)
    end
  end
  if facts.node and record and record.state ~= PRISTINE then facts.own_pause = read_inherited(key, record) end
  -- Every slot of a cluster gets here once an hour, so it reads no more INFO than it needs.
  if facts.is_plain_slot and (is_recorded or not record) then return facts end

  local server, stats = info_section('server'), info_section('stats')
  facts.run = string.match(server, 'run_id:(%x+)')
  facts.bytes_read = string.match(stats, 'total_net_repl_input_bytes:(%d+)')
  if is_recorded then return facts end

  facts.has_evicted = string.find(stats, 'evicted_keys:[1-9]')
  -- A flush deletes the records too, so a new client finds its only trace in the statistics.
  local commands = info_section('commandstats')
  facts.has_flushed = string.find(commands, 'cmdstat_flush%a+:calls=[1-9]')
  -- The uptime may be rounded up.
  local seconds = string.match(server, 'uptime_in_seconds:(%d+)')
  facts.started = digits(now - math.max(0, (seconds or 0) - 1) * 1000000)
  facts.is_restart = is_restart(facts, replication) or has_loaded_dump(facts, replication, commands)
  return facts
end
--#file fence.lua unchanged
--#file flight/acquire.lua
-- flight/acquire.lua: return the stored result. If there is none, take the mutex or wait for it.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then result (see store.lua)
-- ARGV[1] to ARGV[7] as in the mutex's acquire.lua
-- ARGV[8] age     ms since the newest caller that a subscribed waiter stands for began; see
--                 newest.lua
-- returns {0, result}  the caller neither holds the lock nor waits for it any more
--         otherwise what the mutex's acquire.lua returns

local stored = redis.pcall('GET', KEYS[#KEYS])
if type(stored) == 'table' then return stored end
local stored_us, extra, start = string.match(stored or '', '^(%d+) (%d+) ()')
local first_queued_us = tonumber(ARGV[7] or '0')
-- A caller that was waiting when the result was stored gets it even after its ttl.
if stored_us and (extra == '0'
  or (first_queued_us > 0 and first_queued_us <= tonumber(stored_us))
  or redis.call('PTTL', KEYS[#KEYS]) > tonumber(extra)) then
  -- A replica may not have an invalidation yet, and no write follows that it would refuse.
  --#include role.lua
  local is_holder = redis.pcall('GET', KEYS[1]) == ARGV[1]
  if is_holder then
    -- A result that is younger than the grant is the holder's own. This request is then a late copy
    -- of its acquire, and the holder still relies on the lock.
    --#include clock.lua
    local record = redis.pcall('GET', KEYS[4])
    local granted_us = type(record) == 'string' and string.match(record, '^%d+') or now_us
    if tonumber(granted_us) < tonumber(stored_us) and tonumber(stored_us) <= tonumber(now_us) then
      return { 0, string.sub(stored, start) }
    end
  end
  if is_holder or (ARGV[5] and redis.call('ZSCORE', KEYS[2], ARGV[5])) then
    local function release(ARGV)
      --#include release.lua
    end
    local released = release({ ARGV[1], ARGV[5] })
    if type(released) == 'table' then return released end
  end
  return { 0, string.sub(stored, start) }
end

local function acquire()
  --#include acquire.lua
end
local reply = acquire()
if ARGV[8] and not (type(reply) == 'table' and reply.err) and redis.call('ZSCORE', KEYS[2], ARGV[5]) then
  --#include clock.lua
  redis.call('ZADD', KEYS[3], string.format('%.3f', now_us / 1000 - ARGV[8]), ARGV[5])
  redis.call('PEXPIRE', KEYS[3], '120000')
end
return reply
--#file flight/invalidate.lua unchanged
--#file flight/newest.lua unchanged
--#file flight/store.lua
-- flight/store.lua: store the holder's result, and wake the callers that wait for it. They leave
-- the queue, so the release that follows hands the lock to a waiter that wants the lock itself.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then
-- KEYS[5] result  string: "<server time us> <extra ms> <result>". The key outlives the result's ttl
--                 by <extra ms>, during which only earlier waiters get the result.
--                 Or "!<token>": an invalidation has overtaken that holder's computation
-- ARGV[1] token   owner token of the holder
-- ARGV[2] ttl     ms for which new callers get the result
-- ARGV[3] result
-- returns 1 stored or overtaken, 0 not ours

--#include keys.lua
--#include clock.lua
--#include role.lua
--#include waiters.lua
local result, ttl = KEYS[5], tonumber(ARGV[2])

local holder = pcall('GET', lock)
if type(holder) == 'table' then return holder end
if holder ~= ARGV[1] then return 0 end
local previous = pcall('GET', result)
if previous == '!' .. holder then return 1 end
local has_result = type(previous) == 'string' and string.sub(previous, 1, 1) ~= '!'

local served = {}
for _, waiter in ipairs(call('ZRANGE', queue, '0', '-1')) do
  if string.find(waiter, '~flight:', 1, true) and string.find(waiter, '$QUEUE_ENTRY~flight:') then
    served[#served + 1] = waiter
  end
end

-- Every waiter asks again within this time, even if it misses the message.
local LONGEST_SLEEP_MS = 60000
-- The waiters for the previous result may not have read it yet, so the key's life never shrinks.
local kept = math.max(ttl, served[1] and LONGEST_SLEEP_MS or 1, has_result and call('PTTL', result) or 1)
local record = now_us .. string.format(' %.0f ', kept - ttl) .. ARGV[3]
-- This is the first write, so that a server at maxmemory refuses it.
local set = pcall('SET', result, record, 'PX', string.format('%.0f', kept))
if set.err then return set end

local is_told = {}
for _, waiter in ipairs(served) do
  call('ZREM', queue, waiter)
  call('ZREM', seen, waiter)
  local channel = channel_of(waiter)
  if string.sub(channel, 1, 1) ~= '-' and not is_told[channel] then
    is_told[channel] = true
    -- This hint tells all waiters of the lock in that process to ask again in 1 ms.
    publish(channel, '0 0 0 1 0 ' .. lock)
  end
end
if served[1] then
  -- The remaining waiters have moved up, so the first of them must now watch the holder's lease.
  --#include hint_first.lua
  hint_first(1)
end
return 1
--#file gate.lua unchanged
--#file hand_to.lua unchanged
--#file hint_all.lua unchanged
--#file hint_first.lua
-- hint_first.lua: tells the watchers that the holder's lease ends in `left` ms, so that they wake
-- then. `led` is the channel of the process that was first before, and is passed only if the lease
-- ends no earlier than before. If that process is still first, the second needs no message.

--#include watchers.lua
local function hint_first(left, led)
  -- The search is limited, so that it does not block the server. The next one goes on from there.
  local first, second = watchers(led, 10000)
  left = string.format('%.0f', left)
  for _, waiter in ipairs({ first, second }) do
    local _, _, length, channel, id, start = string.match(waiter, '$QUEUE_ENTRY()')
    local token = string.sub(waiter, start, start + length - 1)
    local message = id .. ' 0 0 ' .. left .. ' ' .. length .. ' ' .. token .. lock
    if string.sub(channel, 1, 1) ~= '-' then publish(channel, message) end
  end
end
--#file holders.lua unchanged
--#file inherit.lua
-- inherit.lua: how a cluster slot takes over its node's failover pause, and drops it again when a
-- proof has ended it. No I/O. An inherited pause has the slot's own in its field `replaces`.

-- `pause` as the slot's, in place of `own`, which is nil if the slot had no pause of its own.
local function inherit(pause, own, node)
  own = own or { since = pause.since, state = PRISTINE }
  return { since = pause.since, state = pause.state, replaces = pause.since == node.since and own or nil }
end

-- The slot's `own` pause if it began after the node's, as it does when the slot has come from a
-- paused server. Otherwise the node's.
local function later_pause(own, node, now)
  local is_later = own.state ~= PRISTINE and node.state ~= UNCONFIRMED
    and (node.state == PRISTINE or own.since > node.since)
  if not is_later then return { since = node.since, state = node.state } end
  return { since = own.since > now and now or own.since, state = own.state }
end

-- The slot's recorded `pause`, after what has happened to the node's pause that it inherited.
local function follow_node(pause, facts)
  local node, own = facts.node, facts.own_pause
  if not (node and node.is_passed and own) then return pause end
  if pause.state == UNCONFIRMED then
    -- The slot inherited the wait for replicas, and inherits again once the node's pause has begun:
    -- a pause of its own would outlast a proof. The client may have read the node before the wait.
    local is_stale = node.since < pause.since and node.lifted < pause.since
    if node.state == UNCONFIRMED or is_stale then return pause end
    return inherit(later_pause(own, node, facts.now), own, node)
  end
  return pause.since == node.lifted and later_pause(own, node, facts.now) or pause
end

-- The pause of a slot whose record has another replication id than its node, or nil if the slot
-- came from a server in its pause. `is_own`: the id is one that this node had before.
local function pause_from_node(facts, is_own)
  local record, node = facts.record, facts.node
  if not record then return inherit(node, nil, node) end
  if is_own then
    -- The node's pause covers a wait for replicas that the slot had only inherited.
    local own = record.state == UNCONFIRMED and facts.own_pause or record
    return inherit(later_pause(own, node, facts.now), own, node)
  end
  -- Twice the pause is required, since the server that the slot came from has another clock.
  local is_over = record.state == PAUSED and facts.now - record.since > 2000 * facts.longest
  if record.state == PRISTINE or is_over then
    -- Either the slot came with all its locks, or this node has restarted with old data. To cover
    -- the restart, the slot takes the node's pause, or else one that began at the node's start.
    local from_start = { since = facts.started, state = PAUSED }
    return inherit(node.state == PRISTINE and from_start or node, nil, node)
  end
end
--#file inspect.lua unchanged
--#file keys.lua
-- keys.lua: the keys of a lock, and the formats of their contents.
--
-- KEYS[1] lock    the lock record: a plain string, the owner token of the holder
-- KEYS[2] queue   sorted set: waiter -> ticket (server time in us at first arrival)
-- KEYS[3] seen    sorted set: waiter that polls -> server time in ms until which it counts as alive
--                 (and "~bookmark": see watchers.lua)
-- KEYS[4] grant   string: the last grant, "<fence> <length of token> <token><label>"
--
-- A queue entry is "<expiry ms> <expiry + fence retention ms> <length of token> <channel> <id>
-- <token><label>". A polling waiter has "-<window ms>" as its channel. The digits of <id> before
-- its last 14 are the waiter's block time in seconds; without them it has no limit.
--
-- A message is "<id> <time us> <fence> <expiry ms> <length of token> <token><lock>". A time and a
-- fence of 0 make it a hint instead of a grant: the waiter is near the head of the queue, and the
-- holder's lease ends in <expiry ms>. A hint with id 0 and no token is for all waiters of the lock.

local lock, queue, seen, grant = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local call, pcall = redis.call, redis.pcall
--#file lineage.lua
-- lineage.lua: computes a server's next lineage record (see records.lua) from the facts. No I/O.

local MAX_ANCESTORS = 8

-- Whether the server had the replication id `id` before, and has kept that history's data.
local function is_ancestor(lineage, id)
  return id ~= nil and #id == 40 and string.find(lineage.ancestors or '', id, 1, true) ~= nil
end

-- `ancestors` with the byte counts of the previous primary and of this one, for proof.rs. A primary
-- reads no replication stream, so its count holds for as long as its replication id.
local function with_counts(ancestors, facts)
  local items = { string.match(ancestors, '^%x[%x,]*%x') }
  items[#items + 1] = string.match(ancestors, '#' .. string.sub(facts.previous, -16) .. '=%d+;')
  items[#items + 1] = facts.bytes_read and '#' .. string.sub(facts.history, -16) .. '=' .. facts.bytes_read .. ';'
  return items[1] and table.concat(items, ',')
end

-- Why the era record does not name the server's replication id, for the operator.
local function cause_of(facts, stored)
  local seen = facts.caller.history
  local is_blank = not (facts.record or stored.history or seen or facts.node or facts.earlier_since)
  if is_blank and facts.has_flushed then return 'flush' end
  if not facts.record and (seen == facts.history or stored.history == facts.history) then
    -- A flush would not have spared the lineage record.
    local may_be_flush = not stored.history and facts.has_flushed
    return not may_be_flush and facts.has_evicted and 'eviction' or 'flush'
  end
  if facts.has_predecessor and facts.scope ~= 'server' then return 'failover' end
  return (facts.record or not facts.caller.is_new or facts.has_predecessor) and 'restart' or 'replicas'
end

-- The lineage under a new replication id. `stored` is the one under the former id.
local function succeed(stored, facts, is_same_process)
  local lineage, record = { longest = stored.longest, setter = stored.setter }, facts.record
  if not (is_same_process or stored.history == facts.previous) then return lineage end
  local all = stored.history .. (stored.ancestors and ',' .. stored.ancestors or '')
  local ids, counts = string.match(all, '^([%x,]*%x)(.*)$')
  lineage.ancestors = string.sub(ids, 1, 41 * MAX_ANCESTORS - 1) .. counts
  -- If an older client has replaced the era record, the previous pause is no longer known.
  if record and record.history == stored.history and record.state ~= UNCONFIRMED and not facts.node then
    lineage.former_run, lineage.former_since, lineage.former_state = stored.run, record.since, record.state
  end
  return lineage
end

-- Returns the lineage, and whether the same primary has only got a new id, which loses no write.
local function next_lineage(facts)
  local stored, caller = facts.lineage or { ancestors = facts.node.ancestors }, facts.caller
  if facts.is_plain_slot then return stored, false end
  local is_new_id = not facts.record or facts.record.history ~= facts.history
  -- A primary gets a new id, and no previous one, when its first replica attaches or when it frees
  -- its backlog. A primary that was a replica in between has a previous id.
  local is_same_process = facts.run and stored.run == facts.run and not facts.has_predecessor
  local cause = is_new_id and cause_of(facts, stored)

  local lineage = stored
  if facts.lineage and stored.history ~= facts.history then
    lineage = succeed(stored, facts, is_same_process)
  elseif is_new_id then
    lineage.former_run = nil
  end
  -- A client that knew an unrelated id may have been at a second successor of the previous primary.
  -- That server's grants are not here, so nothing can be proved.
  if caller.history and caller.history ~= facts.history and not is_ancestor(lineage, caller.history) then
    lineage.former_run = nil
  end
  local is_same_primary = is_new_id and is_same_process and lineage.former_run ~= nil
  if is_same_primary then lineage.former_run, cause = nil, nil end

  lineage.ancestors = with_counts(lineage.ancestors or '', facts)
  lineage.history, lineage.run, lineage.cause = facts.history, facts.run, cause or lineage.cause
  if caller.longest then lineage.longest, lineage.setter = caller.longest, caller.name end
  return lineage, is_same_primary
end
--#file listener.lua unchanged
--#file lock_only.lua
-- lock_only.lua: all mutex operations on the lock key alone, for a user who may not touch the other
-- keys, and for a cluster slot that is being migrated. There is no queue, so waiters poll. The
-- fence is the server's time. If scripts may not call TIME, a grant returns 'OK' instead.
--
-- KEYS[1] lock    the lock record
-- ARGV[1] verb    acquire, adopt, renew, extend, release or inspect
-- ARGV[2] token   owner token
-- ARGV[3] expiry  ms
-- ARGV[4] giver   adopt: the current owner token of the lock; extend: as extend.lua's seen_end
-- returns what the script of that verb returns

-- Redis 6 needs this to write after it has read the clock; newer servers do it anyway.
if redis.replicate_commands then redis.replicate_commands() end
local lock, verb, token, expiry, giver = KEYS[1], ARGV[1], ARGV[2], ARGV[3], ARGV[4]
local call, pcall = redis.call, redis.pcall

local holder = pcall('GET', lock)
if type(holder) == 'table' then return holder end
local time = pcall('TIME')
local now_us = time[1] and string.format('%.0f', time[1] * 1000000 + time[2])
if verb == 'inspect' then return { now_us or 0, holder, call('PTTL', lock), false, 0, {} } end
--#include role.lua
-- Every success follows a write, so that a replica refuses instead of answering from stale data.
if holder == token and verb ~= 'extend' then
  -- Only `extend` may shorten the lease.
  expiry = string.format('%.0f', math.max(tonumber(expiry), call('PTTL', lock)))
end
if verb == 'acquire' or verb == 'adopt' then
  local is_free = not holder and verb == 'acquire' or verb == 'adopt' and holder == giver
  if not is_free and holder ~= token then return { now_us or 0, call('PTTL', lock), 0, 1 } end
  local set = pcall('SET', lock, token, 'PX', expiry)
  return set.err and set or now_us or 'OK'
end
if holder ~= token then return 0 end
if verb == 'release' then return pcall('DEL', lock) end
local left, seen_end = call('PTTL', lock), tonumber(giver)
--#include stale_cut.lua
return pcall('PEXPIRE', lock, expiry)
--#file once_begin.lua unchanged
--#file once_end.lua unchanged
--#file overdue.lua unchanged
--#file place.lua unchanged
--#file preview.lua unchanged
--#file prove.lua
-- prove.lua: ends the failover pause, after the client has checked at the previous primary that
-- this server has all its writes.
--
-- KEYS[1] era      the server's era record (see era.lua and records.lua)
-- ARGV[1] history  the replication id that was checked
-- ARGV[2] run      the run_id of the previous primary
-- returns 1 the pause is ended, 0 the records no longer wait for this proof

--#include role.lua
--#include clock.lua
--#include records.lua

local key, history = KEYS[1], ARGV[1]
local record, lineage = read_era(key), read_lineage(key)
-- Another failover may have happened since the check.
if type(info) ~= 'string' or not string.find(info, 'master_replid:' .. history, 1, true) then return 0 end
if not record or record.history ~= history or record.state ~= PAUSED then return 0 end
if lineage.history ~= history or lineage.former_run ~= ARGV[2] then return 0 end

lineage.former_run, lineage.lifted = nil, record.since
local former = { since = lineage.former_since, state = lineage.former_state }
write_era(key, history, carried_over(former, record.longest, now_us), record.longest, KEPT_MS)
write_lineage(key, lineage)
return 1
--#file records.lua
-- records.lua: reads and writes an era record (see era.lua), and the two records beside it. A pause
-- is a table { since, state }.
--
-- A lineage record is "<history> <run> <ancestors> <cause> <former run> <former since> <former
-- state> <lifted> <longest> <setter>", with "-" for an empty field:
--   history, run  the server's replication id and run_id
--   ancestors     its earlier replication ids, newest first, separated by commas. Byte counts
--                 follow as further items, "#<last 16 digits of an id>=<bytes>;": how much
--                 the primary with that id had read as a replica. Older clients copy this list and
--                 may cut it short, so each count names its id and has an end mark
--   cause         why its last failover pause began
--   former ...    while a proof may still end the pause: the run_id of the previous primary, and
--                 the start and state of that primary's pause
--   lifted        the start of the pause that a proof has ended
--   setter        the client that raised the length of the pause to <longest> ms
--
-- The record `inherited` keeps a slot's own pause while the slot has its node's (see inherit.lua):
-- "<history> <since of the inherited pause> <own since> <own state>".
--
-- These two keys are not in KEYS, so that an ACL that allows only the era key loses only the proof.

local KEPT_MS = 2592000000
-- The pause waits for replicas, has begun, or is not needed because no grant is known to be lost.
local UNCONFIRMED, PAUSED, PRISTINE = '0', '1', '2'
local LINEAGE_FIELDS = { 'history', 'run', 'ancestors', 'cause', 'former_run', 'former_since',
  'former_state', 'lifted', 'longest' }

local function get(key)
  local text = key and redis.pcall('GET', key)
  return type(text) == 'string' and text or ''
end

-- Lua drops digits when it formats a time in microseconds by itself.
local function digits(number) return string.format('%.0f', number) end

-- The key `name` in the slot of the era key `key`.
local function beside(key, name) return key and string.sub(key, 1, -4) .. name end

-- Returns { history, since, longest, state }, which is a pause too, or nil without a record.
local function read_era(key)
  local history, since, longest, state = string.match(get(key), '^(%x+) %d+ (%d+) (%d+) ([012])$')
  return history and { history = history, since = since, longest = tonumber(longest), state = state }
end

local function write_era(key, history, pause, longest, kept)
  local over = pause.since
  if pause.state == UNCONFIRMED then
    over = string.rep('9', 16)
  elseif pause.state == PAUSED then
    over = digits(pause.since + (longest + 1) * 1000)
  end
  local record = table.concat({ history, over, pause.since, digits(longest), pause.state }, ' ')
  -- A server at maxmemory accepts SET only from a script that has already written.
  redis.call('PEXPIRE', key, digits(kept))
  redis.call('SET', key, record, 'PX', digits(kept))
end

local function read_lineage(key)
  local pattern = '^' .. string.rep('(%S+) ', #LINEAGE_FIELDS) .. '(.*)$'
  local words, lineage = { string.match(get(beside(key, 'lineage')), pattern) }, {}
  for at, name in ipairs(LINEAGE_FIELDS) do lineage[name] = words[at] ~= '-' and words[at] or nil end
  lineage.setter = words[#LINEAGE_FIELDS + 1]
  return lineage
end

-- Returns the text of the record.
local function write_lineage(key, lineage)
  local text = ''
  for _, name in ipairs(LINEAGE_FIELDS) do text = text .. (lineage[name] or '-') .. ' ' end
  text = text .. (lineage.setter or '')
  redis.pcall('SET', beside(key, 'lineage'), text, 'PX', digits(KEPT_MS))
  return text
end

-- The slot's own pause, if the one in its era `record` is inherited. An older client may keep no
-- such record, and then the inherited pause stays.
local function read_inherited(key, record)
  local pattern = '^' .. record.history .. ' ' .. record.since .. ' (%d+) ([012])$'
  local since, state = string.match(get(beside(key, 'inherited')), pattern)
  return since and { since = since, state = state }
end

local function write_inherited(key, history, pause, kept)
  local record = table.concat({ history, pause.since, pause.replaces.since, pause.replaces.state }, ' ')
  redis.pcall('SET', beside(key, 'inherited'), record, 'PX', digits(kept))
end

-- The ms until the longest lease, counted from `since`, has ended.
local function leases_left(since, longest, now)
  return math.max(0, math.floor((since - now) / 1000) + longest + 1)
end

-- The ms for which `pause` still keeps free locks from being granted.
local function pause_left(pause, longest, now)
  if pause.state == PRISTINE then return 0 end
  return pause.state == UNCONFIRMED and longest or leases_left(pause.since, longest, now)
end

-- The pause after a change of replication id that lost no write. An unfinished pause goes on.
-- PRISTINE is kept only while a returning client may still turn it into a pause, because it also
-- makes a slot from another server pause.
local function carried_over(pause, longest, now)
  local since = pause.since > now and now or pause.since
  return { since = since, state = now - since > 1000 * (longest + 1) and PAUSED or pause.state }
end
--#file release.lua
-- release.lua: release the lock, or leave the queue. Hands the lock to the next live waiter in the
-- same step.
--
-- KEYS    lock, queue, seen, grant (see keys.lua)
-- ARGV[1] token   owner token of this acquisition
-- ARGV[2] waiter  this acquisition's entry in the queue, to be taken out; absent or '-': it never
--                 queued; empty: it never queued, but may be restoring its lock at this server
-- ARGV[3] kept    ms to which the life of the grant record is cut if the lock becomes free; absent:
--                 it keeps its life
-- ARGV[4] first   the entry that the queue may have instead of `waiter`
-- returns 1 it was ours and is released, 0 it was not ours (only the queue entry was removed)

--#include keys.lua
local me = ARGV[2] ~= '-' and ARGV[2]

local holder = pcall('GET', lock)
local is_ours = holder == ARGV[1]
local waiting = is_ours and not me and pcall('ZCARD', queue)
-- If nobody waits, nothing is handed off, so the failover check below is not needed.
if waiting == 0 then
  if ARGV[3] then pcall('PEXPIRE', grant, ARGV[3]) end
  return call('DEL', lock)
end
local not_ours = not is_ours and type(holder) == 'table' and holder or 0

local pause_left, rank = nil, false
--#include clock.lua
--#include gate.lua
if me and me ~= '' then
  rank = call('ZRANK', queue, me)
  call('ZREM', queue, me)
  call('ZREM', seen, me)
  if ARGV[4] then
    rank = rank or call('ZRANK', queue, ARGV[4])
    call('ZREM', queue, ARGV[4])
  end
end

if is_ours and not pause_left then
  -- After this long in the queue, a waiter has read the holder's TTL and sleeps until it ends.
  local SLOW_US = 250000
  -- If `queue` holds another type, `head` is an error, which counts as an empty queue.
  local head = pcall('ZPOPMIN', queue)
  local was_first, deserted, flights = true, nil, nil
  while head[1] do
    local waiter, ticket = head[1], head[2]
    -- `known` is the rest of the old lease, if the waiters behind may be sleeping until it ends.
    local known = waiting ~= 1 and now_us - ticket > SLOW_US and call('PTTL', lock)
    -- The plain search comes first, because the pattern backtracks on the entry of a mutex.
    if waiting ~= 1 and string.find(waiter, '~flight:', 1, true)
      and string.find(waiter, '$QUEUE_ENTRY~flight:') and type(pcall('ZCARD', queue)) == 'number' then
      call('ZADD', queue, ticket, waiter)
      --#include newest.lua
      call('ZREM', queue, waiter)
      was_first = was_first and waiter == head[1]
    end
    --#include hand_to.lua
    if handed then
      if not known then return 1 end
      --#include waiters.lua
      --#include hint_first.lua
      local lasts = call('PTTL', lock)
      hint_first(lasts, was_first and lasts >= known and channel)
      return 1
    end
    -- This waiter is dead, so try the next. If that one gets the lock, both waiters that watched
    -- the lease may be gone, so `was_first` is cleared and hint_first notifies two processes.
    head, was_first = pcall('ZPOPMIN', queue), false
  end
  if ARGV[3] then pcall('PEXPIRE', grant, ARGV[3]) end
  return call('DEL', lock)
end

--#include waiters.lua
--#include hint_first.lua
if pause_left then
  -- In the failover pause there is no hand-off, because the server may have forgotten a grant.
  if is_ours then
    call('DEL', lock)
    -- Remove the token from the grant record, so that a restore still in flight is refused.
    local last = pcall('GET', grant)
    local fence, _, start = string.match(type(last) == 'string' and last or '', '$GRANT_RECORD()')
    if fence and string.sub(last, start, start + #holder - 1) == holder then
      call('SET', grant, fence .. ' 0 ', 'PX', '$FENCE_RETENTION_MS')
    end
  end
  -- The first waiters ask at once: they may not wait for the pause, or a proof may have ended it.
  if is_ours or rank == 0 then hint_first(1) end
  return is_ours and 1 or not_ours
end

-- Returns whether `me` was to wake at the end of the holder's lease, in case the holder died. That
-- is the job of the first waiter of each of the first two processes in the queue.
local function has_watched()
  if rank == 0 then return true end
  local mine = channel_of(me)
  local first, second, second_rank = watchers(mine, math.min(rank, 10000))
  return first and channel_of(first) ~= mine and (not second or second_rank >= rank)
end

-- If the waiter that left had that job, a message passes the job to the next waiter.
if rank and has_watched() then hint_first(0, rank == 0 and channel_of(me)) end
return not_ours
--#file release_batch.lua unchanged
--#file renew.lua unchanged
--#file renew_batch.lua unchanged
--#file restore.lua unchanged
--#file role.lua unchanged
--#file score.lua unchanged
--#file share/acquire.lua
-- share/acquire.lua: take a share of the lock, or wait for it in the mutex's queue. Idempotent by
-- owner token.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then shares, labels (see group.lua)
-- ARGV[1] to ARGV[7] as in the mutex's acquire.lua
-- returns what that script returns; `left` is the time until the first holder's lease ends

--#include keys.lua
--#include clock.lua
local token, expiry, owner, kept = ARGV[1], ARGV[2], ARGV[3], ARGV[4]
local me, window, ticket = ARGV[5], ARGV[6] or '0', ARGV[7] or '0'

local found = call('EXISTS', lock, queue)
local holder = found > 0 and pcall('GET', lock)
if holder and type(holder) == 'table' then return holder end
local has_queue, has_queued = found > (holder and 1 or 0), ticket ~= '0'

-- Joining a group needs the failover check too: the server may have forgotten other holders.
local pause_left = nil
--#include gate.lua
if not (holder or has_queue or has_queued or pause_left) then
  local taken = pcall('SET', lock, token, 'PX', expiry)
  if taken.err then return taken end
  local record = now_us .. owner
  --#include fence.lua
  return fence
end

--#include group.lua
retention = kept - expiry
if not pause_left then
  --#include admit.lua
  local is_ours = holds(token)
  -- A waiter that was taken for dead, or forgotten in a failover, returns to its old position.
  if has_queued and has_queue and not is_ours then
    --#include score.lua
    if call('ZADD', queue, 'NX', score, me) == 1 then
      --#include bookmark.lua
    end
  end
  local is_first = is_ours or not has_queue or admit(me)
  -- If this request arrived after a later one of the same token, `admit` may have granted that.
  if is_ours or (is_first and fits(token)) or (new_owner and holds(token)) then
    local fence = give(token, string.sub(string.match(owner, '^ %d+ (.*)'), #token + 1), expiry)
    if me then
      call('ZREM', queue, me)
      -- A share that was reserved for this polling waiter may last longer than the lease.
      local was_kept = call('ZREM', seen, me) == 1 and is_ours
      if was_kept then replace_lease(token, expiry) end
    end
    if has_queue then
      admit()
      needs_hint, led = true, nil
    elseif has_queued and not is_ours then
      --#include hint_all.lua
    end
    save()
    return fence
  end
end
save()
-- `admit` may have emptied the queue, so enqueue.lua must set the queue's expiry again. A longer
-- expiry stays, because it belongs to the bookmark (see watchers.lua).
has_queue = has_queue and call('PTTL', queue) > 120000
local holder_left = has_queued and first_lease_left()
--#include enqueue.lua
--#file share/admit.lua unchanged
--#file share/adopt.lua unchanged
--#file share/group.lua unchanged
--#file share/list_holders.lua unchanged
--#file share/release.lua unchanged
--#file share/renew.lua
-- share/renew.lua: lengthen or replace the lease of a share, and admit the waiters that fit. Never
-- recreates an expired share.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then shares, labels (see group.lua)
-- ARGV[1] token     owner token of the holder
-- ARGV[2] expiry    ms from now
-- ARGV[3] kept      ms for which the grant record is kept
-- ARGV[4] replaces  present: the lease lasts for expiry even if that shortens it
-- ARGV[5] seen_end  optional: the condition for shortening the lease (see stale_cut.lua)
-- returns 1 it lasts for expiry at least, 0 not ours, or the end of a lease that was not shortened

--#include keys.lua
--#include clock.lua
local token, expiry = ARGV[1], ARGV[2]

-- Write first, so that a replica refuses instead of answering from stale data.
local written = pcall('PEXPIRE', grant, ARGV[3])
if type(written) == 'table' then return written end
--#include role.lua
local holder = pcall('GET', lock)
if type(holder) == 'table' then return holder end
local has_queue, pause_left = call('EXISTS', queue) == 1, nil
if has_queue then
  --#include gate.lua
end

--#include group.lua
local is_ours, kept_end = holds(token), nil
if is_ours and not ARGV[4] then
  lengthen(token, expiry)
elseif is_ours then
  local left = is_group and call('ZSCORE', shares, token) - now - 1 or call('PTTL', lock)
  local seen_end = ARGV[5]
  -- In a function, because `save` has to run even if the lease stays as it is.
  kept_end = (function()
    --#include stale_cut.lua
  end)()
  if not kept_end then replace_lease(token, expiry) end
end
if has_queue and not pause_left then
  --#include admit.lua
  admit()
end
save()
return kept_end or is_ours and 1 or 0
--#file share/restore.lua unchanged
--#file share/share_only.lua unchanged
--#file stale_cut.lua
-- stale_cut.lua: keeps a late copy of an extension from shortening a later one. A request with
-- `seen_end` shortens a lease only if that still ends then, in ms of the server's time. Otherwise
-- the script returns the lease's end, and a client that still waits asks again with it. The
-- including script supplies `seen_end`, `expiry`, and `left`: the ms that the lease has left.

if seen_end and left > tonumber(expiry) then
  local clock = redis.pcall('TIME')
  local lease_end = clock[1] and clock[1] * 1000 + math.floor(clock[2] / 1000) + left
  -- TIME and PTTL read the clock a moment apart.
  if lease_end and math.abs(lease_end - seen_end) > 2 then return lease_end end
end
--#file take_over.lua unchanged
--#file waiters.lua unchanged
--#file watchers.lua
-- watchers.lua: finds the waiters that wake at the end of the holder's lease: the first of each of
-- two processes, because the waiters of a process die together. Needs waiters.lua.
--
-- One process may have thousands of waiters at the head, so the search leaves a bookmark in `seen`:
-- all entries with a ticket below the score of "~bookmark" belong to one process. Removing entries
-- keeps that true, and a waiter that queues with an old ticket lowers the score (bookmark.lua).
-- Scripts of 2.1 do not, but they then set the queue's TTL to 120 s. So the search sets a longer
-- TTL, and the bookmark counts only while the TTL is above 120 s.

-- Returns the first entry, the first entry of another process, and the rank of that. It stops at
-- the first entry if its channel is `led`, and after about `most` entries that were not known.
local function watchers(led, most)
  local PAGE, LONGEST_PAGE = 10, 500
  local page = pcall('ZRANGE', queue, '0', '9')
  -- ZRANGE fails in a migrating slot if the queue was just emptied: its key counts as moved.
  if page.err then return end
  if #page < 2 then pcall('ZREM', seen, '~bookmark') end
  local first, leader
  for at, waiter in ipairs(page) do
    local channel = channel_of(waiter)
    if channel and channel ~= leader then
      if first then return first, waiter, at - 1 end
      if channel == led then return waiter end
      first, leader = waiter, channel
    end
  end
  if #page < PAGE or not first then return first end

  local from = PAGE
  local bookmark = call('PTTL', queue) > 120000 and pcall('ZSCORE', seen, '~bookmark')
  if type(bookmark) == 'string' then
    local unknown = call('ZRANGE', queue, bookmark, '+inf', 'BYSCORE', 'LIMIT', '0', '1')[1]
    if not unknown then return first end
    from = math.max(from, call('ZRANK', queue, unknown))
  end
  local size, limit, last, second = 2, from + most, nil, nil
  leader = ' ' .. leader .. ' '
  repeat
    local asked, to = size, string.format('%.0f', from + size - 1)
    page = call('ZRANGE', queue, string.format('%.0f', from), to)
    for _, waiter in ipairs(page) do
      last = waiter
      if not string.find(waiter, leader, 1, true) and channel_of(waiter) then
        second = waiter
        break
      end
      from = from + 1
    end
    size = math.min(4 * size, LONGEST_PAGE)
  until second or #page < asked or from >= limit
  -- A short search is cheaper than the bookmark.
  if last and from > 2 * PAGE
    and type(pcall('ZADD', seen, call('ZSCORE', queue, last), '~bookmark')) == 'number' then
    call('PEXPIRE', seen, '120000')
    call('PEXPIRE', queue, '240000')
  end
  return first, second, from
end
