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

local now_us, failure = read_clock()
if failure then return failure end
local found = call('EXISTS', lock, queue)
local holder = found > 0 and try('GET', lock)
if holder and type(holder) == 'table' then return holder end
local queue_exists, is_repeat = found > (holder and 1 or 0), ticket ~= '0'

local first_ticket = ARGV[9] and queue_exists and try('ZSCORE', queue, ARGV[9])
if first_ticket and type(first_ticket) == 'string' then
  local added = try('ZADD', queue, 'NX', first_ticket, me)
  if type(added) == 'table' then return added end
  call('ZREM', queue, ARGV[9])
end

-- It is a grant if the lock is free, or if this token already has it (the reply was lost).
local is_grant, pause_left = not holder or holder == token, nil
if is_grant then
  --#include gate.lua
  pause_left, failure = read_pause(now_us)
  if failure then return failure end
end
if is_grant and not pause_left then
  --#include fence.lua
  if not (holder or queue_exists or is_repeat) then
    local taken = try('SET', lock, token, 'PX', expiry)
    return taken.err and taken or next_fence(grant, now_us, now_us .. owner, kept)
  end
  --#include take_over.lua
  local caller = { token = token, expiry = expiry, owner = owner, kept = kept, entry = me }
  if holder then return confirm_grant(caller, now_us) end
  local reply, successor = grant_in_order(caller, is_repeat, now_us)
  if reply then return reply end
  -- The hand-off may have emptied the queue, which then needs its TTL again.
  holder, queue_exists = successor, false
end

--#include enqueue.lua
if not is_repeat then return begin_waiting(me, window, queue_exists, pause_left, now_us) end
--#include keep_waiting.lua
return keep_waiting(me, window, ticket, holder, call('PTTL', lock), pause_left, now_us)
--#file acquire_batch.lua
-- acquire_batch.lua: runs acquire.lua for several first attempts, in order. After an error the
-- client sends each attempt separately.
--
-- KEYS    n locks, then their n queue keys, n seen keys and n grant keys (see keys.lua); then, if
--         the server may have forgotten grants, era (see era.lua)
-- ARGV[1] tokens  the n owner tokens, one after the other
-- ARGV[2] length  of each token
-- ARGV[3] expiry  ms that each lease lasts
-- ARGV[4] kept    ms for which the grant records are kept
-- ARGV[5] label   of all holders
-- ARGV[6] and on: the n entries in the queues; absent: do not queue
-- returns {fence, position, reply, position, reply, ...}  each listed position (from 1) has its own
--         reply of acquire.lua; all other locks are granted with `fence`

--#include calls.lua
--#include clock.lua
--#include fence.lua
local keys, sub = KEYS, string.sub
local tokens, length, expiry, kept, label = ARGV[1], tonumber(ARGV[2]), ARGV[3], ARGV[4], ARGV[5]
local count = #tokens / length

local now_us, failure = read_clock()
if failure then return failure end
local era_key = keys[4 * count + 1]
if era_key then
  --#include era.lua
  local left, _, _, refusal = server_pause(era_key, now_us)
  if refusal then return refusal end
  if left ~= 0 then return redis.error_reply('SETTLING ask for each lock by itself') end
end

local function acquire(KEYS, ARGV)
  --#script acquire.lua
end

local unpack = table.unpack or unpack
local has_queues = call('EXISTS', unpack(keys, count + 1, 2 * count)) > 0
local replies, head = { now_us }, now_us .. ' ' .. ARGV[2] .. ' '
for at = 1, count do
  local token, grant = sub(tokens, (at - 1) * length + 1, at * length), keys[3 * count + at]
  local reply
  if not (has_queues and call('EXISTS', keys[count + at]) == 1)
    and call('SET', keys[at], token, 'NX', 'PX', expiry) then
    reply = next_fence(grant, now_us, head .. token .. label, kept)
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
-- adopt.lua: take over a lock whose holder has passed on its owner token. The token is replaced, so
-- two processes that were given the same token cannot both get the lock. Never recreates an expired
-- lock. Idempotent by the new owner token.
--
-- KEYS    lock, queue, seen, grant (see keys.lua)
-- ARGV[1] token   owner token of the new holder
-- ARGV[2] expiry  ms that the lease lasts
-- ARGV[3] owner   the grant record after the fence: " <length of token> <token><label>"
-- ARGV[4] kept    ms for which the grant record is kept
-- ARGV[5] giver   current owner token of the lock
-- returns fence              ours: the lease lasts for expiry
--         -server time us    the lock has another token, or is free
--         {server time us, 0, 0, 0, ms}  refused until the failover pause ends in ms

--#include keys.lua
--#include clock.lua
--#include touch.lua

local now_us, failure = read_clock()
if failure then return failure end
local holder = try('GET', lock)
local is_given = holder == ARGV[5] or holder == ARGV[1]
failure = touch_record(grant, ARGV[4], is_given) or type(holder) == 'table' and holder
if failure then return failure end
if not is_given then return '-' .. now_us end

--#include gate.lua
-- During a failover pause the giver may not be the holder: the server may have lost a later grant.
local pause_left, refusal = read_pause(now_us)
if refusal then return refusal end
if pause_left then return { now_us, 0, 0, 0, pause_left } end

local before, expiry = call('PTTL', lock), ARGV[2]
-- If this is a repeated request that arrives after an extension, keep the longer lease.
if holder == ARGV[1] and before > tonumber(expiry) then expiry = string.format('%.0f', before) end
local set = try('SET', lock, ARGV[1], 'PX', expiry)
if set.err then return set end
--#include fence.lua
--#include watchers.lua
-- A new fence lets a store distinguish the giver's late writes from those of the new holder.
local fence = next_fence(grant, now_us, now_us .. ARGV[3], ARGV[4])
if before < 0 or before > tonumber(expiry) then hint_first(expiry) end
return fence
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

local info, refusal = read_replication()
if refusal then return refusal end
local now_us, failure = read_clock()
if failure then return failure end
if not string.find(info, 'master_replid:' .. ARGV[1], 1, true) then return 0 end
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
    -- Its mark moves with it (see marks.lua).
    lineage.ancestors = lineage.ancestors and string.gsub(lineage.ancestors, '!' .. record.since, '!' .. since)
  end
  longest, lineage.longest, lineage.setter = new, ARGV[3], ARGV[4]
end
local kept = math.max(redis.call('PTTL', KEYS[1]), 2 * longest)
write_era(KEYS[1], history, { since = since, state = state }, longest, kept)
if lineage.history == history then write_lineage(KEYS[1], lineage) end
return 1
--#file calls.lua
-- calls.lua: the two ways to run a command. `call` ends the script on an error, and `try` returns
-- the error as a table. A function that can fail returns that table as its last value, `failure`.

local call, try = redis.call, redis.pcall
--#file channel_of.lua
-- channel_of.lua: which process a waiter belongs to.

-- Returns "-<window ms>" for a polling waiter, and nil for a malformed entry.
local function channel_of(waiter)
  local _, _, _, channel = string.match(waiter, '$QUEUE_ENTRY')
  return channel
end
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
-- The last argument may be 'replicas=<n>,<ms>': the client's `acknowledged_by`, and for how long
-- all replicas have been connected.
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
--#include decide.lua
--#include marks.lua

local info, refusal = read_replication()
if refusal then return refusal end
local now_us, failure = read_clock()
if failure then return failure end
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
local decided = decide(facts, lineage, is_same_primary)
local pause, marks, is_early = move_early_pause(facts, decided, mark_start(facts, decided, is_same_primary))
record_marks(lineage, marks, facts.replicas)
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
if is_early then return { facts.history, longest, longest, pause.since, UNCONFIRMED, lineage_record } end
return { facts.history, left, longest, pause.since, pause.state, lineage_record }
--#file clock.lua
-- clock.lua: the server's time.

-- Returns the time in us as a string of sixteen digits, because Lua drops digits when it formats so
-- large a number. Such times can be compared as text.
local function read_clock()
  local time = redis.pcall('TIME')
  if time.err then return nil, redis.error_reply('ERR scripts may not call TIME: ' .. time.err) end
  return time[1] .. (#time[2] == 6 and time[2] or string.sub('00000' .. time[2], -6))
end
--#file decide.lua
-- decide.lua: the failover decision, without I/O. The numbers are the rows of the table in
-- docs/protocol.md. The result is a pause, with a `cause` if lineage.lua cannot know it.

--#include inherit.lua
--#include lineage.lua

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
-- enqueue.lua: the end of an acquire that was not granted.

--#include keys.lua

-- Adds the entry `me`, if there is one, with `score`. Returns 1 if it is new, and otherwise 0.
local function enqueue(me, window, score, now_us)
  -- Without an entry this is a write without effect, so that a replica refuses.
  local added = me and try('ZADD', queue, 'NX', score, me) or try('ZREM', seen, '')
  if type(added) == 'table' then return nil, added end
  if me and window ~= '0' then
    local now_ms = string.sub(now_us, 1, -4)
    call('ZREMRANGEBYSCORE', seen, '-inf', string.format('%.0f', now_ms - QUEUE_KEPT_MS))
    call('ZADD', seen, string.format('%.0f', now_ms + window), me)
    call('PEXPIRE', seen, QUEUE_KEPT_MS)
  end
  return added
end

-- Queues a new waiter, and returns its reply.
local function begin_waiting(me, window, queue_has_ttl, pause_left, now_us)
  local _, failure = enqueue(me, window, now_us, now_us)
  if failure then return failure end
  if me and not queue_has_ttl then call('PEXPIRE', queue, QUEUE_KEPT_MS) end
  return pause_left and { now_us, pause_left, 0, 0, pause_left } or '-' .. now_us
end
--#file era.lua
-- era.lua: whether this server may have forgotten grants. After a failover it grants no free lock
-- until every lease that it may have forgotten has ended; valid holders restore their locks
-- meanwhile (check_era.lua, restore.lua).
--
-- KEYS[5] era    "<history> <over> <since> <longest lease in ms> <state>". <history> is a
--                replication id. The pause lasts from <since> to <over>, in us of server time.
--                State 0: too few replicas have confirmed that id; 1: the pause has begun; 2: no
--                client knew an earlier id, so there is no pause
-- KEYS[6] shown  "<history> <since>" of the pause in which a valid holder has restored this lock,
--                which proves that no other client holds it

--#include role.lua

-- Returns the rest of the pause in ms, its name in `shown`, and the record's replication id. The
-- first is nil if that id is not the server's. The script compares the ids itself, because the
-- client may not know of the last failover yet.
local function server_pause(key, now_us)
  local info, failure = read_replication()
  if failure then return nil, nil, nil, failure end
  local era = redis.pcall('GET', key)
  if type(era) ~= 'string' then era = '' end
  local history = string.sub(era, 1, 40)
  local is_current = (era ~= '' and string.find(info, 'master_replid:' .. history, 1, true))
    -- Trust the record if this user may not run INFO, or the server has no id (Kvrocks).
    or not string.find(info, 'master_replid:', 1, true)
  if not is_current then return end
  -- Bytes 42 to 57 are <over>.
  if now_us >= string.sub(era, 42, 57) then return 0, nil, history end
  local over, since, longest, state = string.match(era, '^%x+ (%d+) (%d+) (%d+) ([012])$')
  -- If the clock was set back to before `since`, the client has to run check_era.lua.
  if not over or now_us < since then return end
  local left, pause = math.ceil((over - now_us) / 1000), history .. ' ' .. since
  -- In state 0 the pause has not begun, and a restore must not end it: until replicas follow this
  -- server, the previous primary may still grant a lock that its holder releases here.
  if state == '0' then left, pause = tonumber(longest), nil end
  return left, pause, history
end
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
--#include role.lua
--#include stale_cut.lua
--#include touch.lua

local holder = try('GET', lock)
if type(holder) == 'table' then return holder end
local failure = touch_record(grant, ARGV[3], holder == ARGV[1]) or select(2, read_replication())
if failure then return failure end
if holder ~= ARGV[1] then return 0 end
local before = call('PTTL', lock)
local lease_end = unseen_end(ARGV[4], before, ARGV[2])
if lease_end then return lease_end end
call('PEXPIRE', lock, ARGV[2])
if before >= 0 and before <= tonumber(ARGV[2]) then return 1 end

--#include watchers.lua
-- The lease now ends earlier than the waiters expect.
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
--   replicas         the caller's `acknowledged_by`
--   linked_since     since when all replicas have been connected, as far as the caller knows
--   marks            the marks of the server's pauses (see marks.lua)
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

--#include records.lua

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

-- `args` are those of check_era.lua, and `replication` is the reply to INFO replication.
local function gather_facts(key, args, replication, now)
  local longest, known, followed, name, scope = args[1], args[2], args[3], args[4], args[5]
  local history, record = string.match(replication, 'master_replid:(%x+)'), read_era(key)
  local facts = { now = now, scope = scope, history = history, record = record }
  local recorded = record and record.longest or 0
  facts.longest = math.max(recorded, tonumber(longest))
  if not history then return facts end

  facts.previous = string.match(replication, 'master_replid2:(%x+)') or NO_HISTORY
  facts.has_predecessor = facts.previous ~= NO_HISTORY
  facts.needs_replicas, facts.is_followed = followed ~= '-', followed == history
  local replicas, linked_ms = string.match(args[#args], '^replicas=(%d+),(%d+)$')
  facts.replicas, facts.linked_since = tonumber(replicas or 0), digits(now - (linked_ms or 0) * 1000)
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
  facts.marks = string.match((facts.lineage or facts.node).ancestors or '', '!.*;') or ''
  if facts.node and record and record.state ~= PRISTINE then facts.own_pause = read_inherited(key, record) end
  -- Every slot of a cluster gets here once an hour, so it reads no more INFO than it needs.
  if facts.is_plain_slot and (is_recorded or not record) then return facts end

  local server, stats = info_section('server'), info_section('stats')
  facts.run = string.match(server, 'run_id:(%x+)')
  facts.bytes_read = string.match(stats, 'total_net_repl_input_bytes:(%d+)')
  if is_recorded then return facts end

  facts.has_evicted = string.find(stats, 'evicted_keys:[1-9]')
  -- A flush deletes the records too, so a new client finds its only trace in the statistics.
  facts.has_flushed = string.find(info_section('commandstats'), 'cmdstat_flush%a+:calls=[1-9]')
  -- The uptime may be rounded up.
  local seconds = string.match(server, 'uptime_in_seconds:(%d+)')
  facts.started = digits(now - math.max(0, (seconds or 0) - 1) * 1000000)
  facts.is_restart = is_restart(facts, replication)
  return facts
end
--#file fence.lua
-- fence.lua: records a grant, and chooses its fencing token.

-- Stores `record`, which begins with `now_us`, at `key` for `kept` ms. Returns the fence: `now_us`,
-- or the last fence plus one if that is greater.
local function next_fence(key, now_us, record, kept)
  local last = redis.pcall('SET', key, record, 'PX', kept, 'GET')
  -- Compared as text: both begin with sixteen digits, and only `last` has more text after them.
  if last and (type(last) == 'table' or last >= now_us) then
    -- If the old value has another type, or does not begin with a fence, it is just overwritten.
    last = type(last) == 'string' and string.match(last, '^%d+ ')
    local fence = last and #last == 17 and string.format('%.0f', last + 1) or now_us
    redis.call('SET', key, fence .. string.sub(record, 17), 'PX', kept)
    return fence
  end
  return now_us
end
--#file flight/acquire.lua
-- flight/acquire.lua: return the stored result. If there is none, take the mutex or wait for it.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then result (see store.lua)
-- ARGV[1] to ARGV[7] as in the mutex's acquire.lua
-- ARGV[8] age     ms since the newest caller that a subscribed waiter stands for began; see
--                 newest.lua
-- returns {0, result}  the caller neither holds the lock nor waits for it any more
--         otherwise what the mutex's acquire.lua returns

--#include keys.lua
--#include clock.lua
local result, token, me = KEYS[#KEYS], ARGV[1], ARGV[5]

local stored = try('GET', result)
if type(stored) == 'table' then return stored end
local stored_us, extra, start = string.match(stored or '', '^(%d+) (%d+) ()')
local first_queued_us = tonumber(ARGV[7] or '0')
-- A caller that was waiting when the result was stored gets it even after its ttl.
if stored_us and (extra == '0'
  or (first_queued_us > 0 and first_queued_us <= tonumber(stored_us))
  or call('PTTL', result) > tonumber(extra)) then
  --#include role.lua
  -- A replica may not have an invalidation yet, and no write follows that it would refuse.
  local _, refusal = read_replication()
  if refusal then return refusal end
  local is_holder = try('GET', lock) == token
  if is_holder then
    --#include last_grant.lua
    local now_us, failure = read_clock()
    if failure then return failure end
    -- A result that is younger than the grant is the holder's own. This request is then a late copy
    -- of its acquire, and the holder still relies on the lock.
    if tonumber(last_grant() or now_us) < tonumber(stored_us) and tonumber(stored_us) <= tonumber(now_us) then
      return { 0, string.sub(stored, start) }
    end
  end
  if is_holder or (me and call('ZSCORE', queue, me)) then
    local function release(ARGV)
      --#script release.lua
    end
    local released = release({ token, me })
    if type(released) == 'table' then return released end
  end
  return { 0, string.sub(stored, start) }
end

local function acquire()
  --#script acquire.lua
end
local reply = acquire()
if ARGV[8] and not (type(reply) == 'table' and reply.err) and call('ZSCORE', queue, me) then
  call('ZADD', seen, string.format('%.3f', read_clock() / 1000 - ARGV[8]), me)
  call('PEXPIRE', seen, QUEUE_KEPT_MS)
end
return reply
--#file flight/invalidate.lua
-- flight/invalidate.lua: delete the stored result, and keep a running computation from storing one.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then result (see store.lua)
-- ARGV[1] kept    ms for which a running computation is remembered
-- returns 1

--#include keys.lua
--#include role.lua
local _, refusal = read_replication()
if refusal then return refusal end
local result, holder = KEYS[5], try('GET', lock)

-- DEL is the first write, so that a server at maxmemory accepts the SET too.
local deleted = try('DEL', result)
if type(deleted) == 'table' then return deleted end
if type(holder) == 'string' and string.find(holder, '^~flight:') then
  call('SET', result, '!' .. holder, 'PX', ARGV[1])
end
return 1
--#file flight/newest.lua
-- newest.lua: chooses which of the waiters for a result computes it. The one with the newest caller
-- has the most time left.
--
-- A subscribed waiter may stand for several callers, and its score in `seen` is the time at which
-- the newest began. For any other waiter the ticket counts.

--#include keys.lua

-- Returns that entry and its ticket, among the consecutive such waiters at the head of the queue.
-- The list `flights` keeps the others, in case this one is dead.
local function newest_flight(flights)
  if not flights[1] then
    -- The search is limited, so that it does not block the server.
    local SEARCHED, PAGE = 2000, 100
    for from = 0, SEARCHED - PAGE, PAGE do
      local page = call('ZRANGE', queue, string.format('%.0f', from), string.format('%.0f', from + PAGE - 1), 'WITHSCORES')
      for at = 1, #page, 2 do
        local _, _, _, channel = string.match(page[at], '$QUEUE_ENTRY~flight:')
        if not channel then break end
        local began = string.sub(channel, 1, 1) ~= '-' and call('ZSCORE', seen, page[at])
        flights[#flights + 1] = { page[at], page[at + 1], began and began * 1000 or tonumber(page[at + 1]), began }
      end
      if #flights < from + PAGE then break end
    end
    table.sort(flights, function(one, other) return one[3] < other[3] end)
  end
  local newest = table.remove(flights)
  if newest[4] then call('ZREM', seen, newest[1]) end
  return newest[1], newest[2]
end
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
--#include watchers.lua
local result, ttl = KEYS[5], tonumber(ARGV[2])

local now_us, failure = read_clock()
if failure then return failure end
local _, refusal = read_replication()
if refusal then return refusal end
local holder = try('GET', lock)
if type(holder) == 'table' then return holder end
if holder ~= ARGV[1] then return 0 end
local previous = try('GET', result)
if previous == '!' .. holder then return 1 end
local has_result = type(previous) == 'string' and string.sub(previous, 1, 1) ~= '!'

-- The search is limited, so that it does not block the server. A waiter further back finds the
-- result when it asks again, or when it is handed the lock.
local SEARCHED = 2000
local served, waiters = {}, call('ZRANGE', queue, '0', string.format('%.0f', SEARCHED - 1))
for _, waiter in ipairs(waiters) do
  if string.find(waiter, '~flight:', 1, true) and string.find(waiter, '$QUEUE_ENTRY~flight:') then
    served[#served + 1] = waiter
  end
end

-- Every waiter asks again within this time, even if it misses the message.
local LONGEST_SLEEP_MS = 60000
-- The waiters for the previous result may not have read it yet, so the key's life never shrinks.
local is_awaited = served[1] or waiters[SEARCHED]
local kept = math.max(ttl, is_awaited and LONGEST_SLEEP_MS or 1, has_result and call('PTTL', result) or 1)
local record = now_us .. string.format(' %.0f ', kept - ttl) .. ARGV[3]
-- This is the first write, so that a server at maxmemory refuses it.
local set = try('SET', result, record, 'PX', string.format('%.0f', kept))
if set.err then return set end

local is_told = {}
for _, waiter in ipairs(served) do
  call('ZREM', queue, waiter)
  call('ZREM', seen, waiter)
  local channel = channel_of(waiter)
  if string.sub(channel, 1, 1) ~= '-' and not is_told[channel] then
    is_told[channel] = true
    -- This hint tells all waiters of the lock in that process to ask again in 1 ms.
    publish(channel, '1')
  end
end
if served[1] then
  -- The remaining waiters have moved up, so the first of them must now watch the holder's lease.
  hint_first(1)
end
return 1
--#file gate.lua
-- gate.lua: the check before a grant. A script for a server that cannot have forgotten grants gets
-- no_gate.lua instead.

--#include era.lua

-- During the failover pause, returns the ms for which this lock must not be granted.
local function read_pause(now_us)
  local left, pause, _, failure = server_pause(KEYS[5], now_us)
  if not left then
    return nil, failure
      or redis.error_reply('SETTLING no client has checked yet whether this server may have forgotten grants')
  end
  if left > 0 and not (pause and redis.pcall('GET', KEYS[6]) == pause) then return left end
end
--#file hand_to.lua
-- hand_to.lua: grants the lock to a waiter that has just been removed from the queue.

--#include fence.lua
--#include live_waiter.lua

-- Returns the waiter's token and channel, or nil if it is dead. The arguments are `live_waiter`'s.
local function hand_to(waiter, waited_us, now_us, known)
  local handed, lease, kept, length, channel, id, named = live_waiter(waiter, waited_us, now_us, known)
  if not handed then return end
  call('SET', lock, handed, 'PX', lease)
  if id then
    local fence = next_fence(grant, now_us, now_us .. ' ' .. length .. ' ' .. named, kept)
    -- If PUBLISH is denied, the waiter discovers the grant at its next poll.
    publish(channel, lease, id, length, handed, now_us, fence)
  end
  return handed, channel
end
--#file hint_all.lua
-- hint_all.lua: for a waiter that has queued before and finds the queue empty, which means that the
-- server has lost its data.

--#include channel_of.lua
--#include publish.lua

-- Tells the waiters of every process to queue again.
local function hint_all(me)
  -- In a cluster each slot has channels of its own.
  local slot = string.match(channel_of(me) or '', '^redismutex:{%d+}:')
  local channels = try('PUBSUB', slot and 'SHARDCHANNELS' or 'CHANNELS', (slot or 'redismutex:') .. '*')
  for _, channel in ipairs(channels) do publish(channel, '0') end
end
--#file holders.lua
-- holders.lua: reads the locks of a batch.

-- The values of the first `count` of KEYS.
local function read_holders(count)
  -- An ACL that was written for single locks lacks MGET, and a refusal would fill ACL LOG.
  if redis.acl_check_cmd and redis.acl_check_cmd('MGET', KEYS[1]) then
    return redis.call('MGET', (table.unpack or unpack)(KEYS, 1, count))
  end
  local holders = {}
  for at = 1, count do holders[at] = redis.pcall('GET', KEYS[at]) end
  return holders
end
--#file inherit.lua
-- inherit.lua: how a cluster slot takes over its node's failover pause, and drops it again when a
-- proof has ended it. No I/O. An inherited pause has the slot's own in its field `replaces`.

--#include records.lua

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
    -- The slot waits for replicas only because its node did. Once the node's pause has begun, the
    -- slot inherits it, so that a proof ends both. A `node` from before that wait changes nothing.
    local is_stale = node.since < pause.since and node.lifted < pause.since
    if node.state == UNCONFIRMED or is_stale then return pause end
    return inherit(later_pause(own, node, facts.now), own, node)
  end
  -- The node's start may have moved forward since the slot inherited it (see marks.lua).
  return pause.since <= node.lifted and later_pause(own, node, facts.now) or pause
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
--#file inspect.lua
-- inspect.lua: read the holder and the waiters. Changes nothing.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), last (see once_begin.lua), and, if the server
--         may have forgotten grants, era (see era.lua)
-- ARGV[1] most  how many waiters to list; unless it is 0, up to 100 holders of a group are listed
-- returns {server time us, token or nil, left ms, grant or nil, number of waiters,
--          {waiter, ticket, waiter, ticket, ...}, last run or nil, era record or nil,
--          the holders of a group (see list_holders.lua) or nil}

--#include clock.lua
local now_us, failure = read_clock()
if failure then return failure end
local last, holder, holders = tonumber(ARGV[1]) - 1, redis.call('GET', KEYS[1]), false
if holder and string.sub(holder, 1, 7) == '~group:' then
  --#include list_holders.lua
  holders = list_holders(last >= 0 and 100 or 0, now_us)
end
return {
  tonumber(now_us),
  holder,
  redis.call('PTTL', KEYS[1]),
  redis.call('GET', KEYS[4]),
  redis.call('ZCARD', KEYS[2]),
  last >= 0 and redis.call('ZRANGE', KEYS[2], '0', string.format('%.0f', last), 'WITHSCORES') or {},
  redis.call('GET', KEYS[5]),
  KEYS[6] and redis.call('GET', KEYS[6]) or false,
  holders,
}
--#file keep_waiting.lua
-- keep_waiting.lua: answers a waiter that has queued before, and asks again.

--#include enqueue.lua
--#include place.lua
--#include requeue.lua

-- Returns the busy reply. `left` is the time until the lock may become free without a release.
local function keep_waiting(me, window, ticket, holder, left, pause_left, now_us)
  local score = old_score(me, ticket, now_us)
  local added, failure = enqueue(me, window, score, now_us)
  if failure then return failure end
  local size = call('ZCARD', queue)
  -- A longer TTL says that the queue has a bookmark (see watchers.lua).
  if size > 20 and call('PTTL', queue) > tonumber(QUEUE_KEPT_MS) then
    -- If the clock was set back, even a new ticket may be below it. The second request notices.
    local head = added == 0 and call('ZRANGE', queue, '0', '0')[1]
    if not head or channel_of(head) ~= channel_of(me) then lower_bookmark(score) end
  else
    call('PEXPIRE', queue, QUEUE_KEPT_MS)
  end
  if added == 1 and size == 1 then
    --#include hint_all.lua
    hint_all(me)
  end

  local rank, foreign = call('ZRANK', queue, me), 0
  if rank > 1 then rank = bury_dead(me) end
  -- Some waiters advance the bookmark, so that a holder finds little to search.
  if added == 0 and rank > 0 and rank % 32 == 0 then
    --#include watchers.lua
    watchers(nil, 100)
  end
  if pause_left then return { now_us, math.max(left, pause_left), place_of(me, rank), 0, pause_left } end
  --#include publish.lua
  -- An ACL may refuse a script's PUBLISH, and so does a sharded service behind one address. The
  -- channel of this test has no subscriber.
  if window == '0' and type(publish((channel_of(me) or '') .. ':test')) == 'table' then
    foreign = 2
  elseif rank <= 2 then
    --#include last_grant.lua
    if select(2, last_grant()) ~= holder then foreign = 1 end
  end
  return { now_us, left, place_of(me, rank), foreign }
end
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

--#include calls.lua
local lock, queue, seen, grant = KEYS[1], KEYS[2], KEYS[3], KEYS[4]

-- The TTL of `queue` and `seen`. It is longer than any live waiter sleeps between two attempts.
local QUEUE_KEPT_MS = '120000'
-- After this long in the queue, a waiter has read the holder's TTL and sleeps until it ends.
local SLOW_US = 250000
--#file last_grant.lua
-- last_grant.lua: reads the grant record.

--#include keys.lua

-- Returns the fence, the token and the label, or nil without a record.
local function last_grant()
  local record = try('GET', grant)
  local fence, length, named = string.match(type(record) == 'string' and record or '', '$GRANT_RECORD(.*)')
  if fence then return fence, string.sub(named, 1, length), string.sub(named, length + 1) end
end
--#file lineage.lua
-- lineage.lua: computes a server's next lineage record (see records.lua) from the facts. No I/O.

--#include records.lua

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
--#file listener.lua
-- listener.lua: whether a waiter's process is connected.

--#include keys.lua
--#include publish.lua

-- Whether `channel` has a subscriber on this server. The table `known` remembers the answers.
local function has_listener(channel, known)
  if known[channel] == nil then
    local count = try('PUBSUB', string.find(channel, '{', 1, true) and 'SHARDNUMSUB' or 'NUMSUB', channel)[2]
    -- If PUBSUB is refused, PUBLISH counts the subscribers.
    known[channel] = (count or publish(channel)) ~= 0
    -- If the process is connected to a demoted primary, replication brings it this hint.
    if not known[channel] then publish(channel, '0') end
  end
  return known[channel]
end
--#file live_waiter.lua
-- live_waiter.lua: decides whether a waiter is alive.

--#include keys.lua
--#include listener.lua

-- Returns nil for a dead waiter. Otherwise returns its token, the lease to give it, and the other
-- fields of its entry. A polling waiter has no `id`, because it gets no message: the lock is only
-- reserved until its next poll is overdue. `known` is for `has_listener`.
local function live_waiter(waiter, waited_us, now_us, known)
  local lease, kept, length, channel, id, named = string.match(waiter, '$QUEUE_ENTRY(.*)')
  if not channel then return end
  -- The name of a real channel is longer, which saves each hand-off a call.
  local token, window = string.sub(named, 1, length), #channel < 20 and string.match(channel, '^-(%d+)')
  if window then
    local left = (call('ZSCORE', seen, waiter) or 0) - string.sub(now_us, 1, -4)
    if left <= 0 then
      call('ZREM', seen, waiter)
      return
    end
    -- `left` is too long if the clock was set back. The entry stays in `seen`, so that the next
    -- poll recognises the reservation and starts the lease.
    left = math.min(left, tonumber(window))
    return token, string.format('%.0f', left), kept - lease + left, length, channel, nil, named
  end
  local is_alive = has_listener(channel, known)
  if waited_us > SLOW_US then
    --#include overdue.lua
    if is_overdue(id, waited_us) then
      -- If the waiter is alive after all, this hint makes it ask again.
      publish(channel, '0', id, length, token)
      return
    end
  end
  if is_alive then return token, lease, kept, length, channel, id, named end
end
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
--#include calls.lua
--#include clock.lua
--#include role.lua

local holder = try('GET', lock)
if type(holder) == 'table' then return holder end
local now_us = read_clock()
if verb == 'inspect' then return { now_us or 0, holder, call('PTTL', lock), false, 0, {} } end
local _, refusal = read_replication()
if refusal then return refusal end
-- Every success follows a write, so that a replica refuses instead of answering from stale data.
if holder == token and verb ~= 'extend' then
  -- Only `extend` may shorten the lease.
  expiry = string.format('%.0f', math.max(tonumber(expiry), call('PTTL', lock)))
end
if verb == 'acquire' or verb == 'adopt' then
  local is_free = not holder and verb == 'acquire' or verb == 'adopt' and holder == giver
  if not is_free and holder ~= token then return { now_us or 0, call('PTTL', lock), 0, 1 } end
  local set = try('SET', lock, token, 'PX', expiry)
  return set.err and set or now_us or 'OK'
end
if holder ~= token then return 0 end
if verb == 'release' then return try('DEL', lock) end
--#include stale_cut.lua
return unseen_end(tonumber(giver), call('PTTL', lock), expiry) or try('PEXPIRE', lock, expiry)
--#file marks.lua
-- marks.lua: keeps a client with a lower `acknowledged_by` from ending another client's pause too
-- soon. No I/O. The numbers are the rows of the table in docs/protocol.md.
--
-- The mark "!<since>=<replicas>;" names the `acknowledged_by` of the client that chose the start of
-- a pause. The pause is early for a caller that needs more replicas, because those may have gone on
-- acknowledging leases at the previous primary.

--#include records.lua
--#include inherit.lua

local MAX_MARKS = 8

-- A pause without a mark is early for nobody, so that an operator's `pause --end` holds.
local function mark_of(marks, since)
  return tonumber(string.match(marks, '!' .. since .. '=(%d+);') or math.huge)
end

local function with_mark(marks, since, replicas)
  local all = { '!' .. since .. '=' .. digits(replicas) .. ';' }
  for mark, start in string.gmatch(marks, '(!(%d+)=%d+;)') do
    if start ~= since and #all < MAX_MARKS then all[#all + 1] = mark end
  end
  return table.concat(all)
end

-- The marks, with the caller's if it has just chosen the start of the server's `pause`.
local function mark_start(facts, pause, is_same_primary)
  local record, marks = facts.record, facts.marks
  if facts.node or pause.state == UNCONFIRMED then return marks end
  local had_begun = record and record.state ~= UNCONFIRMED and (record.history == facts.history or is_same_primary)
  if not had_begun then return with_mark(marks, pause.since, facts.replicas) end
  if pause.since == record.since then return marks end
  return with_mark(marks, pause.since, math.min(facts.replicas, mark_of(marks, record.since)))
end

-- Returns the pause and the marks to store, and whether the caller must still wait for replicas.
-- That wait is not stored, or one missing replica would stop the clients that need none.
local function move_early_pause(facts, pause, marks)
  if pause.state == UNCONFIRMED or mark_of(marks, pause.since) >= facts.replicas then return pause, marks end
  if facts.is_plain_slot then -- 16
    local node = facts.node
    if node.state == UNCONFIRMED then return pause, marks, true end
    if node.since > pause.since then pause = inherit(node, pause.replaces or facts.own_pause or pause, node) end
    return pause, marks
  end
  if not facts.is_followed then return pause, marks, true end -- 17
  if facts.linked_since > pause.since then pause = { since = facts.linked_since, state = PAUSED } end -- 18
  return pause, with_mark(marks, pause.since, facts.replicas)
end

-- Puts `marks` into `lineage`. A proof would bring back the previous primary's pause, so there
-- must be none if that pause is early.
local function record_marks(lineage, marks, replicas)
  if lineage.former_run and mark_of(marks, lineage.former_since) < replicas then lineage.former_run = nil end
  if marks ~= '' then lineage.ancestors = (lineage.ancestors and lineage.ancestors .. ',' or '') .. marks end
end
--#file no_gate.lua
-- no_gate.lua: stands in for gate.lua.

local function read_pause() end
--#file once_begin.lua
-- once_begin.lua: begin the run that is due, unless its period has had a run. The start is recorded
-- in the same step, so the run counts even if its host dies. Idempotent by owner token.
--
-- KEYS[1] lock    the lock record
-- KEYS[2] last    string: the last run, "<due ms> <started ms> <finished ms> <tries> <exit code>
--                 <length of token> <token><label>"; finished is 0 while it runs, tries is 0 if it
--                 did not begin after all
-- ARGV[1] token   owner token of the holder; empty: only read the state
-- ARGV[2] due     ms: since when the run is due, by the server's clock
-- ARGV[3] next    ms: when the next run is due
-- ARGV[4] tries   maximum number of attempts; only a failed run is repeated
-- ARGV[5] kept    ms that the record is kept
-- ARGV[6] owner   " <length of token> <token><label>"
-- ARGV[7] delay   ms from a recorded failure until the next attempt; optional
-- returns {turn, server time ms, last run or nil, 1 if that run is in progress, else 0}; turn is
--         run     the run has begun
--         done    the period has had its run, or the next attempt is delayed until the server time
--                 in a fifth element
--         wait    the run is due, but the lock is not ours
--         other   the server's clock is in another period

-- Redis 6 needs this to write after it has read the clock; newer servers do it anyway.
if redis.replicate_commands then redis.replicate_commands() end
local call, token, due = redis.call, ARGV[1], ARGV[2]
--#include clock.lua
--#include role.lua
local now_us, failure = read_clock()
if failure then return failure end
local _, refusal = read_replication()
if refusal then return refusal end
local now = tonumber(string.sub(now_us, 1, -4))
local holder, record = call('GET', KEYS[1]), call('GET', KEYS[2])

local last, finished, tries, code, length, start =
  string.match(record or '', '^(%d+) %d+ (%d+) (%d+) (%d+) (%d+) ()')
local runner = last and string.sub(record, start, start + length - 1)
local function answer(turn, retry_at)
  return { turn, now, record, runner and runner == holder and finished == '0' and 1 or 0, retry_at }
end

if now < tonumber(due) or now >= tonumber(ARGV[3]) then return answer('other') end
local begun = last and tries ~= '0'
if begun and last == due then
  -- If this token has already begun the run, this is a retry after a lost reply.
  if runner == token and token ~= '' then return answer('run') end
  if finished ~= '0' and code == '0' or tonumber(tries) >= tonumber(ARGV[4]) then return answer('done') end
  if finished ~= '0' then
    -- The remaining attempts have to fit into the period.
    local delay = math.floor(math.min(tonumber(ARGV[7]) or 0, (ARGV[3] - finished) / ARGV[4]))
    if delay > 0 and now < finished + delay then return answer('done', finished + delay) end
  end
elseif begun and tonumber(last) > tonumber(due) then
  -- A later period has had a run: the server's clock was set back, or another schedule was used.
  return answer('done')
else
  tries = 0
end
if token == '' or holder ~= token then return answer('wait') end
record = string.format('%s %.0f 0 %.0f 0', due, now, tries + 1) .. ARGV[6]
-- A server at maxmemory accepts SET only from a script that has already written.
call('PEXPIRE', KEYS[2], ARGV[5])
call('SET', KEYS[2], record, 'PX', ARGV[5])
return { 'run', now, record, 1 }
--#file once_end.lua unchanged
--#file overdue.lua
-- overdue.lua: recognises the waiter of a vanished host, whose subscription may still stand.

-- Whether the block time in `id` ended over a second ago. A live waiter would have left the queue.
local function is_overdue(id, waited_us)
  -- The id is cut as text, because it has more digits than a Lua number keeps.
  return #id > 14 and waited_us > (string.sub(id, 1, -15) + 1) * 1000000
end
--#file place.lua
-- place.lua: the position of the caller's queue entry `me`, which decides how long it sleeps.

--#include keys.lua
--#include channel_of.lua

-- How many waiters at the head of the queue may be watching for the end of the holder's lease.
local WATCHERS_AMONG, LAST_WATCHER = 10, '9'

-- Removes the waiters of dead processes from the head of the queue, and returns the rank of `me`.
-- Nothing else removes them while the lock is held, and live waiters would wrongly rely on them to
-- notice the holder's death.
local function bury_dead(me)
  --#include listener.lua
  local known = { [channel_of(me) or ''] = true }
  for _ = 1, 10 do
    local found = false
    for _, waiter in ipairs(call('ZRANGE', queue, '0', LAST_WATCHER)) do
      local channel = channel_of(waiter)
      if channel and string.sub(channel, 1, 1) ~= '-' and not has_listener(channel, known) then
        found = call('ZREM', queue, waiter)
      end
    end
    if not found then break end
  end
  return call('ZRANK', queue, me)
end

-- Returns how many other processes are ahead of `me`, and so wake earlier when the holder's lease
-- ends. Processes are counted because all waiters of a process die together. Returns `rank` instead
-- if a waiter of the same process is ahead, or if four or more other processes are.
local function place_of(me, rank)
  if rank < 2 then return rank end
  local mine, known, others = channel_of(me), {}, 0
  for _, waiter in ipairs(call('ZRANGE', queue, '0', LAST_WATCHER)) do
    if waiter == me then break end
    local channel = channel_of(waiter)
    if channel == mine then return rank end
    if channel and not known[channel] then
      known[channel], others = true, others + 1
    end
  end
  -- Also look for a waiter of the same process among those directly ahead of `me`.
  local from = math.max(WATCHERS_AMONG, rank - WATCHERS_AMONG)
  local before = from < rank
    and call('ZRANGE', queue, string.format('%.0f', from), string.format('%.0f', rank - 1))
  for _, waiter in ipairs(before or {}) do
    if channel_of(waiter) == mine then return rank end
  end
  return others < 4 and others or rank
end
--#file preview.lua
-- preview.lua: replies as check_era.lua would, and changes nothing. It has the same KEYS and ARGV.

local READS = { GET = true, INFO = true, TIME = true }
local function only_reads(run)
  return function(command, ...) if READS[command] then return run(command, ...) end end
end
-- Hides the server's `redis` from the code below.
local redis = { call = only_reads(redis.call), pcall = only_reads(redis.pcall), error_reply = redis.error_reply }
--#script check_era.lua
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

local info, refusal = read_replication()
if refusal then return refusal end
local now_us, failure = read_clock()
if failure then return failure end
local key, history = KEYS[1], ARGV[1]
local record, lineage = read_era(key), read_lineage(key)
-- Another failover may have happened since the check.
if not string.find(info, 'master_replid:' .. history, 1, true) then return 0 end
if not record or record.history ~= history or record.state ~= PAUSED then return 0 end
if lineage.history ~= history or lineage.former_run ~= ARGV[2] then return 0 end

lineage.former_run, lineage.lifted = nil, record.since
local former = { since = lineage.former_since, state = lineage.former_state }
write_era(key, history, carried_over(former, record.longest, now_us), record.longest, KEPT_MS)
write_lineage(key, lineage)
return 1
--#file publish.lua
-- publish.lua: sends a waiter its grant, or a hint.
--
-- A message is "<id> <time us> <fence> <ms> <length of token> <token><lock>".
-- With `now_us` and `fence`, a message grants the lock for `ms`. Without them it is a hint to ask
-- again in `ms`. A hint without `id` is for all waiters of the lock in that process. Without `ms`
-- the message names no lock, so waiters ignore it.

--#include keys.lua

-- Returns the number of subscribers, or a failure.
local function publish(channel, ms, id, length, token, now_us, fence)
  return try(string.find(channel, '{', 1, true) and 'SPUBLISH' or 'PUBLISH', channel,
    (id or '0') .. ' ' .. (now_us or '0') .. ' ' .. (fence or '0') .. ' ' .. (ms or '0') .. ' '
      .. (length or '0') .. ' ' .. (token or '') .. (ms and lock or ''))
end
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
--                 may cut it short, so each count names its id and ends with ';'. The last item
--                 holds the marks of marks.lua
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

-- 400 days, so that even a yearly job finds the records, and begins no pause.
local KEPT_MS = 34560000000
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
local me, kept = ARGV[2] ~= '-' and ARGV[2], ARGV[3]

local holder = try('GET', lock)
local is_ours = holder == ARGV[1]
local waiting = is_ours and not me and try('ZCARD', queue)
-- If nobody waits, nothing is handed off, so the failover check below is not needed.
if waiting == 0 then
  if kept then try('PEXPIRE', grant, kept) end
  return call('DEL', lock)
end

--#include clock.lua
--#include gate.lua
local now_us, failure = read_clock()
if failure then return failure end
local pause_left, refusal = read_pause(now_us)
if refusal then return refusal end

local rank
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
  --#include hand_to.lua
  -- If `queue` holds another type, `head` is an error, which counts as an empty queue.
  local head, was_first, known, flights = try('ZPOPMIN', queue), true, {}, nil
  while head[1] do
    local waiter, waited_us = head[1], now_us - head[2]
    -- The rest of the old lease, if the waiters behind may be sleeping until it ends.
    local expected = waiting ~= 1 and waited_us > SLOW_US and call('PTTL', lock)
    -- The plain search comes first, because the pattern backtracks on the entry of a mutex.
    if waiting ~= 1 and string.find(waiter, '~flight:', 1, true)
      and string.find(waiter, '$QUEUE_ENTRY~flight:') and type(try('ZCARD', queue)) == 'number' then
      --#include newest.lua
      call('ZADD', queue, head[2], waiter)
      flights = flights or {}
      local newest, ticket = newest_flight(flights)
      call('ZREM', queue, newest)
      was_first, waiter, waited_us = was_first and newest == waiter, newest, now_us - ticket
    end
    local successor, channel = hand_to(waiter, waited_us, now_us, known)
    if successor and expected then
      --#include watchers.lua
      local lasts = call('PTTL', lock)
      hint_first(lasts, was_first and lasts >= expected and channel)
    end
    if successor then return 1 end
    -- This waiter is dead, so try the next. If that one gets the lock, both waiters that watched
    -- the lease may be gone, so `was_first` is cleared and hint_first notifies two processes.
    head, was_first = try('ZPOPMIN', queue), false
  end
  if kept then try('PEXPIRE', grant, kept) end
  return call('DEL', lock)
end

--#include watchers.lua
if pause_left then
  -- In the failover pause there is no hand-off, because the server may have forgotten a grant.
  if is_ours then
    call('DEL', lock)
    --#include last_grant.lua
    -- Remove the token from the grant record, so that a restore still in flight is refused.
    local fence, granted = last_grant()
    if granted == holder then call('SET', grant, fence .. ' 0 ', 'PX', '$FENCE_RETENTION_MS') end
  end
  -- The first waiters ask at once: they may not wait for the pause, or a proof may have ended it.
  if is_ours or rank == 0 then hint_first(1) end
elseif rank == 0 then
  -- The waiter that left was a watcher, so a message passes that job to the next.
  hint_first(0, channel_of(me))
elseif rank then
  local first, second, second_rank = watchers(channel_of(me), math.min(rank, 10000))
  local was_second = first and channel_of(first) ~= channel_of(me) and (not second or second_rank >= rank)
  if was_second then hint_first(0) end
end
return is_ours and 1 or type(holder) == 'table' and holder or 0
--#file release_batch.lua
-- release_batch.lua: runs release.lua for several holders that have no entry in a queue. After an
-- error the client sends each release separately.
--
-- KEYS    n locks, then their n queue keys (see keys.lua); then, if the server may have forgotten
--         grants, era (see era.lua). The other keys are derived, which is cheaper than sending them
-- ARGV[1] tokens  the n owner tokens, one after the other
-- ARGV[2] length  of each token
-- ARGV[3] kept    as in release.lua
-- returns {1, position, reply, position, reply, ...}  each listed position (from 1) has its own
--         reply of release.lua, or nil if that failed; all other locks are released

--#include calls.lua
--#include holders.lua
local keys, sub, unpack = KEYS, string.sub, table.unpack or unpack
local tokens, length, kept = ARGV[1], tonumber(ARGV[2]), ARGV[3]
local count = #tokens / length

local function release(KEYS, ARGV)
  --#script release.lua
end

-- A lock for which nobody waits needs no hand-off, and so no failover check.
local has_queues = call('EXISTS', unpack(keys, count + 1, 2 * count)) > 0
local holders, free, others = read_holders(count), {}, {}
for at = 1, count do
  if holders[at] == sub(tokens, (at - 1) * length + 1, at * length)
    and not (has_queues and call('EXISTS', keys[count + at]) == 1) then
    free[#free + 1] = keys[at]
    if kept then try('PEXPIRE', sub(keys[count + at], 1, -#'queue' - 1) .. 'grant', kept) end
  else
    others[#others + 1] = at
  end
end
if free[1] then call('DEL', unpack(free)) end

-- No error may end the script from here on: a release that is repeated looks like a lost lock.
local replies = { 1 }
for _, at in ipairs(others) do
  local stem = sub(keys[count + at], 1, -#'queue' - 1)
  local has_run, reply = pcall(release,
    { keys[at], stem .. 'queue', stem .. 'seen', stem .. 'grant', keys[2 * count + 1], stem .. 'shown' },
    { sub(tokens, (at - 1) * length + 1, at * length), '-', kept })
  replies[#replies + 1] = at
  replies[#replies + 1] = has_run and type(reply) == 'number' and reply
end
return replies
--#file renew.lua
-- renew.lua: lengthen the lease to at least expiry. Never recreates an expired lock.
--
-- A late renewal from another connection must not shorten an extension.
--
-- KEYS[1] lock, KEYS[2] grant (see keys.lua)
-- ARGV[1] token   owner token of the holder
-- ARGV[2] expiry  ms from now
-- ARGV[3] kept    ms for which the grant record is kept
-- returns 1 it lasts for expiry at least, 0 not ours

--#include role.lua
--#include touch.lua

local holder = try('GET', KEYS[1])
local failure = touch_record(KEYS[2], ARGV[3], holder == ARGV[1]) or select(2, read_replication())
if failure then return failure end
if type(holder) == 'table' then return holder end
if holder ~= ARGV[1] then return 0 end
-- Always write, so that replicas that acknowledge the renewal also have the lock.
local lasts = math.max(call('PTTL', KEYS[1]), tonumber(ARGV[2]))
call('PEXPIRE', KEYS[1], string.format('%.0f', lasts))
return 1
--#file renew_batch.lua
-- renew_batch.lua: does what renew.lua does for several locks, with one check of the role. After an
-- error the client sends each renewal separately.
--
-- KEYS    n locks, then their n grant keys (see keys.lua)
-- ARGV[1] tokens  the n owner tokens, one after the other
-- ARGV[2] length  of each token
-- ARGV[3] expiry  ms from now
-- ARGV[4] kept    ms for which the grant records are kept
-- returns {1, position, 0, position, 0, ...}  each listed position (from 1) is not ours; all other
--         locks last for expiry at least

--#include holders.lua
--#include role.lua
--#include touch.lua
local keys, sub = KEYS, string.sub
local tokens, length, expiry, kept = ARGV[1], tonumber(ARGV[2]), ARGV[3], ARGV[4]
local count, shortest = #tokens / length, tonumber(expiry)

local _, failure = read_replication()
if failure then return failure end
local holders, replies = read_holders(count), { 1 }
for at = 1, count do
  if holders[at] == sub(tokens, (at - 1) * length + 1, at * length) then
    call('PEXPIRE', keys[count + at], kept)
    local left = call('PTTL', keys[at])
    call('PEXPIRE', keys[at], left > shortest and string.format('%.0f', left) or expiry)
  else
    failure = touch_record(keys[count + at], kept, false)
    if failure then return failure end
    replies[#replies + 1] = at
    replies[#replies + 1] = 0
  end
end
return replies
--#file requeue.lua
-- requeue.lua: a waiter that queues again, as after a failover, keeps its position.

--#include keys.lua
--#include overdue.lua

-- The score for the entry `me`, whose earlier score was `ticket`.
local function old_score(me, ticket, now_us)
  local _, _, _, _, id = string.match(me, '$QUEUE_ENTRY')
  -- The caller is alive. If this server's clock is ahead, every hand-off would skip its old score.
  return ticket < now_us and not (id and is_overdue(id, now_us - ticket)) and ticket or now_us
end

-- Keeps the bookmark of watchers.lua true after an entry was queued with `score`.
local function lower_bookmark(score)
  try('ZADD', seen, 'XX', 'LT', score, '~bookmark')
end
--#file restore.lua
-- restore.lua: a valid holder restores its lock during the failover pause. In a quorum the script
-- also sets the lock on a server that never granted it, so that the holder keeps its majority if
-- one of the granting servers fails.
--
-- KEYS    lock, queue, seen, grant, era, shown (see keys.lua and era.lua)
-- ARGV[1] token    owner token of the holder
-- ARGV[2] expiry   ms from now
-- ARGV[3] owner    the grant record after the fence
-- ARGV[4] kept     ms for which the grant record is kept
-- ARGV[5] fence    of the holder's grant
-- ARGV[6] history  replication id, read on this connection before the holder's validity was checked
-- ARGV[7] vote     0: this server decides alone; 1: it is part of a quorum; 2: as 1, and a majority
--                  has renewed the lease since this server first refused a renewal;
--                  3: as 0, but the lock may have been granted during a pause
-- returns 1 it lasts for expiry at least, 0 not ours

--#include keys.lua
--#include clock.lua
--#include era.lua
--#include last_grant.lua
--#include touch.lua
local token, expiry, owner, kept, own_fence = ARGV[1], ARGV[2], ARGV[3], ARGV[4], tonumber(ARGV[5])

local now_us, failure = read_clock()
if failure then return failure end
local holder = try('GET', lock)
failure = touch_record(grant, kept, holder == token) or type(holder) == 'table' and holder
if failure then return failure end
local left, pause, history, refusal = server_pause(KEYS[5], now_us)
if refusal then return refusal end
local is_paused = left and left > 0 and history == ARGV[6]
local has_shown = pause and try('GET', KEYS[6]) == pause

local fence, granted = last_grant()
fence = tonumber(fence or 0)
local votes, is_owed = ARGV[7] == '1' or ARGV[7] == '2', ARGV[7] == '2'
-- Whether a server of a quorum lacks the holder's lock and may set it. If the grant record names
-- this holder, the lock may have been released by force, so a majority must have renewed it since.
local lacks_vote = votes and left == 0 and not holder and (is_owed or granted ~= token)

if holder == token then
  if call('PTTL', lock) < tonumber(expiry) then call('PEXPIRE', lock, expiry) end
elseif not (is_paused or lacks_vote) or (has_shown and not holder) then
  -- Nothing may be restored, or the lock was restored in this pause and has been released since.
  return 0
else
  --#include stale_entries.lua
  -- Another holder is replaced only if its fence is lower: the server has missed later grants. In a
  -- quorum it is never replaced: it may yet win a majority, and two servers' fences have no order.
  if holder and (votes or not (fence < own_fence and (granted == holder or is_reserved(holder)))) then return 0 end
  -- Refuse if the record shows a later grant, or that this grant was released, possibly by force.
  if not holder and fence >= own_fence and not (is_owed or granted == token) then return 0 end
  call('SET', lock, token, 'PX', expiry)
  -- Keep the recorded fence if it is greater than the holder's. That happens if this server voted
  -- last, executed a repeated request, or briefly gave its vote to a rival.
  call('SET', grant, string.format('%.0f', math.max(fence, own_fence)) .. owner, 'PX', kept)
  remove_entries(token)
end
-- Record the restore, which ends the pause for this lock. A server of a quorum must not do so,
-- because another client may hold the lock with a vote that this server has forgotten.
if is_paused and pause and ARGV[7] == '0' then
  call('SET', KEYS[6], pause, 'PX', kept)
  --#include watchers.lua
  -- Wake the waiters at the end of this lease; they would otherwise sleep until the pause ends.
  if not has_shown then hint_first(call('PTTL', lock)) end
end
return 1
--#file role.lua
-- role.lua: refuses a request at a replica, even one that is writable (`replica-read-only no`).

-- Returns the reply to INFO replication, or '' if INFO is denied.
local function read_replication()
  local info = redis.pcall('INFO', 'replication')
  if type(info) ~= 'string' then return '' end
  if string.find(info, 'role:slave', 1, true) then
    return nil, redis.error_reply('READONLY this server is a replica')
  end
  return info
end
--#file share/acquire.lua
-- share/acquire.lua: take a share of the lock, or wait for it in the mutex's queue. Idempotent by
-- owner token.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then shares, labels (see group.lua)
-- ARGV[1] to ARGV[7] as in the mutex's acquire.lua
-- returns what that script returns; `left` is the time until the first holder's lease ends

--#include keys.lua
--#include clock.lua
--#include gate.lua
local token, expiry, owner, kept = ARGV[1], ARGV[2], ARGV[3], ARGV[4]
local me, window, ticket = ARGV[5], ARGV[6] or '0', ARGV[7] or '0'

local now_us, failure = read_clock()
if failure then return failure end
local found = call('EXISTS', lock, queue)
local holder = found > 0 and try('GET', lock)
if holder and type(holder) == 'table' then return holder end
local queue_exists, is_repeat = found > (holder and 1 or 0), ticket ~= '0'

-- Joining a group needs the failover check too: the server may have forgotten other holders.
local pause_left, refusal = read_pause(now_us)
if refusal then return refusal end
if not (holder or queue_exists or is_repeat or pause_left) then
  --#include fence.lua
  local taken = try('SET', lock, token, 'PX', expiry)
  return taken.err and taken or next_fence(grant, now_us, now_us .. owner, kept)
end

--#include admit.lua
local group = load_group(holder, now_us)
group.retention = kept - expiry
if not pause_left then
  local is_ours = holds(group, token)
  -- A waiter that was taken for dead, or forgotten in a failover, returns to its old position.
  if is_repeat and queue_exists and not is_ours then
    --#include requeue.lua
    local score = old_score(me, ticket, now_us)
    if call('ZADD', queue, 'NX', score, me) == 1 then lower_bookmark(score) end
  end
  local is_first = is_ours or not queue_exists or admit(group, me)
  -- If this request arrived after a later one of the same token, `admit` may have granted that.
  if is_ours or (is_first and fits(group, token)) or (group.new_owner and holds(group, token)) then
    local fence = give(group, token, label_of(owner, token), expiry)
    if me then
      call('ZREM', queue, me)
      -- A share that was reserved for this polling waiter may last longer than the lease.
      local was_reserved = call('ZREM', seen, me) == 1 and is_ours
      if was_reserved then replace_lease(group, token, expiry) end
    end
    if queue_exists then
      admit(group)
      group.needs_hint, group.led = true, nil
    elseif is_repeat and not is_ours then
      --#include hint_all.lua
      hint_all(me)
    end
    save(group, queue_exists)
    return fence
  end
end
save(group, queue_exists)

--#include enqueue.lua
if not is_repeat then
  -- `admit` may have emptied the queue, so its TTL is set again. A longer one stays, because it
  -- belongs to the bookmark (see watchers.lua).
  local has_bookmark = queue_exists and call('PTTL', queue) > tonumber(QUEUE_KEPT_MS)
  return begin_waiting(me, window, has_bookmark, pause_left, now_us)
end
--#include keep_waiting.lua
return keep_waiting(me, window, ticket, group.holder, first_lease_left(group), pause_left, now_us)
--#file share/admit.lua
-- admit.lua: grants a shared lock to the first waiters, in order, until one does not fit.

--#include group.lua
--#include live_waiter.lua

-- Returns true if nobody is left ahead of the queue entry `caller`.
local function admit(group, caller)
  -- One script admits at most this many, so that it does not block the server.
  local MOST = 128
  local admitted, known = 0, {}
  while admitted < MOST do
    local head = call('ZRANGE', queue, '0', '0', 'WITHSCORES')
    local waiter = head[1]
    if not waiter or waiter == caller then return true end
    local waited_us = group.now_us - head[2]
    local token, lease, kept, length, channel, id, named = live_waiter(waiter, waited_us, group.now_us, known)
    -- A dead waiter is removed even if it does not fit, or it would block everyone behind it.
    if token and not fits(group, token) then return false end
    call('ZREM', queue, waiter)
    if token then
      local fence, is_share = give(group, token, string.sub(named, length + 1), lease), string.find(token, SHARE)
      admitted, group.retention = admitted + 1, kept - lease
      if waited_us > SLOW_US then
        local is_no_shorter = group.stored_end and group.now + lease >= group.stored_end
        group.needs_hint, group.led = true, not group.needs_hint and is_no_shorter and channel or nil
      end
      if id then
        -- Without the "s", a share asks again, and that request admits the waiters behind it.
        local mark = is_share and admitted < MOST and 's' or ''
        group.messages[#group.messages + 1] = { channel, lease, mark .. id, length, token, group.now_us, fence }
      end
      if not is_share then return false end
    end
  end
  return false
end
--#file share/adopt.lua
-- share/adopt.lua: take over a share whose holder has passed on its owner token, or turn a mutex
-- into a share (a downgrade). Admits the waiters that fit then. Idempotent by the new owner token.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then shares, labels (see group.lua)
-- ARGV[1] to ARGV[5] as in the mutex's adopt.lua. If the giver is a share, the new token has the
--         same weight and limit
-- returns what that script returns

--#include admit.lua
--#include clock.lua
--#include gate.lua
--#include touch.lua
local token, giver = ARGV[1], ARGV[5]

local now_us, failure = read_clock()
if failure then return failure end
local holder = try('GET', lock)
failure = touch_record(grant, ARGV[4], false) or type(holder) == 'table' and holder
if failure then return failure end
local queue_exists = call('EXISTS', queue) == 1
local pause_left, refusal = read_pause(now_us)
if refusal then return refusal end
if pause_left then return { now_us, 0, 0, 0, pause_left } end

local group, fence = load_group(holder, now_us), '-' .. now_us
if holds(group, giver) or holds(group, token) then
  if group.holder == giver then group.holder = false end
  -- The new token enters first, so that the group is never empty.
  fence = give(group, token, label_of(ARGV[3], token), ARGV[2])
  if giver ~= token then leave(group, giver) end
  admit(group)
  group.needs_hint, group.led = true, nil
end
save(group, queue_exists)
return fence
--#file share/group.lua
-- group.lua: the holders of a shared lock. A script calls `load_group`, changes the group with the
-- functions here, and must call `save` before it returns.
--
-- A share's owner token is "~share:<weight>:<limit>:<unique>". A sole share is stored like a mutex.
-- From the second share on, the lock key holds "~group:<time>" and expires with the longest lease.
--
-- The last two KEYS are
-- shares  sorted set: token -> server time in ms at which its lease ends, and for each distinct
--         limit: limit -> the sum of those holders' weights, negated. It counts only while the lock
--         key names a group
-- labels  hash: token -> "<fence> <label>", for holders with a label
--
-- A group is a table:
--   holder, is_open          the value of the lock key, and whether that names a group
--   now_us, now              the server's time, as text in us and as a number in ms
--   weights, stored_weights  the sum of weights for each limit: now, and as `shares` has it
--   ends, stored_end         when the longest lease ends: now (nil: to be read again), and as the
--                            lock key has it (nil: the key has to be written)
--   fence, new_owner         the last fence, and the rest of the grant record if that is new
--   retention                the ms by which the record of a new grant outlives the lease
--   messages                 the arguments of each `publish` that `save` has to make
--   needs_hint, led          whether the first waiters may sleep past the end of a lease, and the
--                            argument for `hint_first`

--#include keys.lua
--#include last_grant.lua
--#include publish.lua

local shares, labels = KEYS[#KEYS - 1], KEYS[#KEYS]
local SHARE, GROUP, GROUP_LABEL = '^~share:(%d+):(%d+):', '~group:', 'shares'

local function text(number) return string.format('%.0f', number) end

-- The label in `owner`, which is " <length of token> <token><label>".
local function label_of(owner, token) return string.sub(string.match(owner, '^ %d+ (.*)'), #token + 1) end

-- As `last_grant`, but a missing or malformed record has the fence 0.
local function last_fence()
  local fence, token, label = last_grant()
  if not fence or #fence ~= 16 then return '0', '', '' end
  return fence, token, label
end

local function count(group, token, sign)
  local weight, limit = string.match(token, SHARE)
  local sum = (group.weights[limit] or 0) + sign * weight
  group.weights[limit] = sum > 0 and sum or nil
end

local function close_if_empty(group)
  if next(group.weights) then return end
  call('DEL', lock, shares, labels)
  group.holder, group.is_open, group.stored_weights = false, false, {}
end

-- Reads the holders, and drops the expired ones. `holder` is the value of the lock key.
local function load_group(holder, now_us)
  local now_ms = string.sub(now_us, 1, -4)
  local group = { holder = holder, is_open = false, now_us = now_us, now = tonumber(now_ms), weights = {},
    stored_weights = {}, retention = '$FENCE_RETENTION_MS', messages = {}, needs_hint = false }
  -- A group whose `shares` is missing (evicted) is no group here. Its lock key then counts as an
  -- exclusive holder, so it admits nobody until it expires.
  local highest = holder and string.sub(holder, 1, #GROUP) == GROUP
    and tonumber(call('ZRANGE', shares, '-1', '-1', 'WITHSCORES')[2] or '')
  if not highest then return group end
  group.is_open, group.ends, group.stored_end = true, highest, highest
  -- Scores can be too low after a slot has moved: share_only.lua has lengthened the lock key alone
  -- and marked it with "!", or this server's clock is ahead. Only the key's TTL is right then.
  local key_end = group.now + call('PTTL', lock)
  local is_marked, outlives_scores = string.sub(holder, -1) == '!', key_end > highest + 1
  -- If this server's clock is behind, the key expires before the scores, and `save` lengthens it.
  if key_end < highest - 1 then group.stored_end = key_end end
  if is_marked or outlives_scores then
    for _, token in ipairs(call('ZRANGE', shares, '0', '+inf', 'BYSCORE')) do
      call('ZADD', shares, 'GT', text(key_end + 1), token)
    end
    group.holder, group.ends, group.stored_end = string.match(holder, '^[^!]*'), nil, nil
  end
  -- The sums have negative scores, so they come before the expired holders.
  local rows = call('ZRANGE', shares, '-inf', '(' .. now_ms, 'BYSCORE', 'WITHSCORES')
  for at = 1, #rows, 2 do
    local member, score = rows[at], tonumber(rows[at + 1])
    if score < 0 then
      group.weights[member], group.stored_weights[member] = -score, -score
    else
      call('ZREM', shares, member)
      try('HDEL', labels, member)
      count(group, member, -1)
    end
  end
  close_if_empty(group)
  return group
end

local function holds(group, token)
  return group.holder == token or (group.is_open and call('ZSCORE', shares, token) and true)
end

-- Whether `token` may join the holders: all weights together must stay within every limit.
local function fits(group, token)
  if not group.holder then return true end
  local weight, limit = string.match(token, SHARE)
  if not weight then return false end
  local used, least = tonumber(weight), tonumber(limit)
  if not group.is_open then
    local other_weight, other_limit = string.match(group.holder, SHARE)
    return other_weight and used + other_weight <= math.min(least, tonumber(other_limit))
  end
  for other_limit, sum in pairs(group.weights) do
    used, least = used + sum, math.min(least, tonumber(other_limit))
  end
  return used <= least
end

-- Lengthens the lease of `token` to `lease` ms. An open group gains `token` if it is new.
local function lengthen(group, token, lease)
  if group.is_open then
    local ends = group.now + lease + 1
    if call('ZADD', shares, 'GT', text(ends), token) == 1 then count(group, token, 1) end
    group.ends = group.ends and math.max(group.ends, ends)
  elseif call('PTTL', lock) < tonumber(lease) then
    call('PEXPIRE', lock, lease)
  end
end

-- Makes the lease of the holder `token` end in `lease` ms, even if that shortens it.
local function replace_lease(group, token, lease)
  if group.is_open then
    call('ZADD', shares, text(group.now + lease + 1), token)
  else
    call('PEXPIRE', lock, lease)
  end
  group.ends, group.needs_hint, group.led = nil, true, nil
end

local function set_label(token, fence, label)
  if label ~= '' then try('HSET', labels, token, fence .. ' ' .. label) end
end

-- Turns a free lock or a sole share into a group.
local function open_group(group)
  -- An earlier group's keys remain if its lock key has expired, or was released by force.
  call('DEL', shares, labels)
  local first, left = group.holder, call('PTTL', lock)
  group.holder, group.is_open, group.ends, group.stored_end = GROUP .. group.now_us, true, 0, nil
  if not first then return end
  lengthen(group, first, left < 0 and '$FENCE_RETENTION_MS' or left)
  if group.new_owner then return set_label(first, group.fence, label_of(group.new_owner, first)) end
  local fence, token, label = last_fence()
  if token == first then set_label(first, fence, label) end
end

-- The grant record must name the lock key's value, or a waiting mutex takes it for a foreign lock,
-- and a valid mutex cannot restore its lock over a stale group.
local function record(group, fence, label)
  group.fence = fence
  group.new_owner = ' ' .. #group.holder .. ' ' .. group.holder .. (group.is_open and GROUP_LABEL or label)
end

-- Grants `lease` ms to `token`, which holds the lock already or fits. Returns the fence.
local function give(group, token, label, lease)
  if not group.holder then
    call('SET', lock, token, 'PX', lease)
    group.holder = token
  else
    if group.holder ~= token and not group.is_open then open_group(group) end
    lengthen(group, token, lease)
  end
  -- Fences stay text, because formatting a number costs almost as much as a command.
  local last = group.fence or last_fence()
  record(group, last < group.now_us and group.now_us or text(last + 1), label)
  if group.is_open then set_label(token, group.fence, label) end
  return group.fence
end

-- Removes `token` from the holders. Returns whether it was one.
local function leave(group, token)
  if group.holder == token then
    group.holder = false
    return call('DEL', lock) == 1
  end
  if not group.is_open or call('ZREM', shares, token) == 0 then return false end
  try('HDEL', labels, token)
  count(group, token, -1)
  group.ends = nil
  close_if_empty(group)
  return true
end

-- The ms until the first lease ends, which is when a permit may become free without a release.
local function first_lease_left(group)
  local first = group.is_open
    and call('ZRANGE', shares, '0', '+inf', 'BYSCORE', 'LIMIT', '0', '1', 'WITHSCORES')[2]
  return first and math.max(1, first - group.now) or call('PTTL', lock)
end

-- Stores the changes. Grants are published last, so that a refused command leaves none unrecorded.
local function save(group, queue_exists)
  local group_end, stored_end = group.ends, group.stored_end
  if group.is_open then
    for limit, sum in pairs(group.weights) do
      if group.stored_weights[limit] ~= sum then call('ZADD', shares, text(-sum), limit) end
    end
    for limit in pairs(group.stored_weights) do
      if not group.weights[limit] then call('ZREM', shares, limit) end
    end
    group_end = group_end or tonumber(call('ZRANGE', shares, '-1', '-1', 'WITHSCORES')[2])
    if group_end ~= stored_end then
      call('SET', lock, group.holder, 'PXAT', text(group_end))
      local kept = text(group_end - group.now + '$FENCE_RETENTION_MS')
      call('PEXPIRE', shares, kept)
      try('PEXPIRE', labels, kept)
      -- A waiting mutex sleeps until the lock key expires, which is now earlier.
      if stored_end and group_end < stored_end then group.needs_hint, group.led = true, nil end
    elseif group.new_owner then
      try('PEXPIRE', labels, text(group_end - group.now + '$FENCE_RETENTION_MS'))
    end
  end
  if group.new_owner then
    local left = group.is_open and group_end - group.now or math.max(0, call('PTTL', lock))
    call('SET', grant, group.fence .. group.new_owner, 'PX', text(left + group.retention))
  end
  for _, message in ipairs(group.messages) do publish((table.unpack or unpack)(message)) end
  if group.needs_hint and queue_exists and group.holder then
    --#include watchers.lua
    hint_first(math.max(1, first_lease_left(group)), group.led)
  end
end
--#file share/list_holders.lua
-- list_holders.lua: defines `list_holders` for inspect.lua. It changes nothing, so it skips expired
-- holders itself. The two keys of group.lua are derived instead of declared, so that an ACL written
-- for mutexes still allows the script.

-- Returns {count, permits, smallest limit, {token, left ms, "<fence> <label>" or nil, ...}}.
local function list_holders(most, now_us)
  local stem = string.sub(KEYS[4], 1, -#'grant' - 1)
  local shares, labels = stem .. 'shares', stem .. 'labels'
  local now = tonumber(string.sub(now_us, 1, -4))
  local rows = redis.pcall('ZRANGE', shares, '-inf', string.format('%.0f', now - 1), 'BYSCORE', 'WITHSCORES')
  if rows.err then return false end
  local weights = {}
  for at = 1, #rows, 2 do
    local weight, limit = string.match(rows[at], '^~share:(%d+):(%d+):')
    if weight then
      weights[limit] = (weights[limit] or 0) - weight
    else
      weights[rows[at]] = -rows[at + 1]
    end
  end
  local permits, least = 0, nil
  for limit, sum in pairs(weights) do
    if sum > 0 then permits, least = permits + sum, math.min(least or math.huge, tonumber(limit)) end
  end
  if not least then return false end
  local holders, first = {}, #rows / 2
  local live = most > 0 and redis.call('ZRANGE', shares, string.format('%.0f', first),
    string.format('%.0f', first + most - 1), 'WITHSCORES') or {}
  for at = 1, #live, 2 do
    local label = redis.pcall('HGET', labels, live[at])
    holders[#holders + 1] = live[at]
    holders[#holders + 1] = live[at + 1] - now
    holders[#holders + 1] = type(label) == 'string' and label
  end
  return { redis.call('ZCARD', shares) - first, permits, least, holders }
end
--#file share/release.lua
-- share/release.lua: release a share, or leave the queue. Admits the waiters that fit then.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then shares, labels (see group.lua)
-- ARGV[1] token   owner token of this acquisition
-- ARGV[2] waiter  this acquisition's entry in the queue; absent, '-' or empty: it never queued
-- ARGV[3] kept    ms to which the life of the grant record is cut if the lock becomes free; absent:
--                 it keeps its life
-- returns 1 it was ours and is released, 0 it was not ours (only the queue entry was removed)

--#include keys.lua
local token, me, kept = ARGV[1], ARGV[2] ~= '-' and ARGV[2], ARGV[3]

local holder = try('GET', lock)
local queue_exists = call('EXISTS', queue) == 1
if holder == token and not (queue_exists or me) then
  if kept then try('PEXPIRE', grant, kept) end
  return call('DEL', lock)
end
if type(holder) == 'table' then return holder end

--#include clock.lua
local now_us, failure = read_clock()
local pause_left
if queue_exists and not failure then
  --#include gate.lua
  pause_left, failure = read_pause(now_us)
end
if failure then return failure end

--#include group.lua
local group = load_group(holder, now_us)
local was_ours = leave(group, token)
if me or not was_ours then
  -- This write also makes a replica refuse, instead of answering from stale data.
  local written = try('ZREM', seen, me or '')
  if type(written) == 'table' then return written end
  -- The waiter that leaves may be the one that watches the holders' leases.
  group.needs_hint = call('ZREM', queue, me or '') == 1
end
if queue_exists and not pause_left then
  --#include admit.lua
  admit(group)
end
save(group, queue_exists)
if kept and was_ours and not group.holder then try('PEXPIRE', grant, kept) end
return was_ours and 1 or 0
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

--#include clock.lua
--#include group.lua
--#include role.lua
--#include touch.lua
local token, expiry, kept = ARGV[1], ARGV[2], ARGV[3]

local now_us, failure = read_clock()
failure = failure or touch_record(grant, kept, false) or select(2, read_replication())
if failure then return failure end
local holder = try('GET', lock)
if type(holder) == 'table' then return holder end
local queue_exists, pause_left = call('EXISTS', queue) == 1, nil
if queue_exists then
  --#include gate.lua
  pause_left, failure = read_pause(now_us)
  if failure then return failure end
end

local group = load_group(holder, now_us)
local is_ours, lease_end = holds(group, token), nil
if is_ours then call('PEXPIRE', grant, kept) end
if is_ours and not ARGV[4] then
  lengthen(group, token, expiry)
elseif is_ours then
  --#include stale_cut.lua
  local left = group.is_open and call('ZSCORE', shares, token) - group.now - 1 or call('PTTL', lock)
  lease_end = unseen_end(ARGV[5], left, expiry)
  if not lease_end then replace_lease(group, token, expiry) end
end
if queue_exists and not pause_left then
  --#include admit.lua
  admit(group)
end
save(group, queue_exists)
return lease_end or is_ours and 1 or 0
--#file share/restore.lua
-- share/restore.lua: a valid holder restores its share during the failover pause, whatever the
-- limit. It proves nothing about other holders, so it never ends the pause for the lock.
--
-- KEYS    lock, queue, seen, grant, era, shown (see keys.lua and era.lua), then shares, labels
-- ARGV[1] to ARGV[6] as in the mutex's restore.lua
-- returns 1 it lasts for expiry at least, 0 not ours

--#include clock.lua
--#include era.lua
--#include group.lua
--#include stale_entries.lua
--#include touch.lua
local token, expiry, kept, own_fence = ARGV[1], ARGV[2], ARGV[4], tonumber(ARGV[5])

local now_us, failure = read_clock()
if failure then return failure end
local holder = try('GET', lock)
failure = touch_record(grant, kept, false) or type(holder) == 'table' and holder
if failure then return failure end
local queue_exists = call('EXISTS', queue) == 1
local left, pause, history, refusal = server_pause(KEYS[5], now_us)
if refusal then return refusal end
local group = load_group(holder, now_us)

local function restore()
  if holds(group, token) then
    call('PEXPIRE', grant, kept)
    lengthen(group, token, expiry)
    return true
  end
  -- If a mutex has restored this lock, no share can have been valid beside it.
  if not (left and left > 0 and history == ARGV[6]) or try('GET', KEYS[6]) == pause then return false end
  local fence, granted = last_fence()
  -- Later shares come and go beside this one. Only a later exclusive grant shows that it has ended.
  local was_shared = string.find(granted, SHARE) or string.sub(granted, 1, #GROUP) == GROUP
  if tonumber(fence) > own_fence and not was_shared then return false end
  if group.holder and not group.is_open and not string.find(holder, SHARE) then
    -- The server has missed the release of this mutex, or of the reservation for a polling one. Any
    -- other value is a foreign lock, which stays.
    if not (is_reserved(holder) or granted == holder) then return false end
    group.holder = false
  end
  if not group.is_open then open_group(group) end
  lengthen(group, token, expiry)
  set_label(token, ARGV[5], label_of(ARGV[3], token))
  record(group, text(math.max(tonumber(fence), own_fence)))
  remove_entries(token)
  return true
end

local is_ours = restore()
save(group, queue_exists)
return is_ours and 1 or 0
--#file share/share_only.lua
-- share_only.lua: a share's requests with the lock key alone, while its cluster slot moves. Only a
-- sole share is granted or released.
--
-- KEYS[1] and ARGV[1] to ARGV[4] as in lock_only.lua
-- returns what that script returns

local group = redis.pcall('GET', KEYS[1])
if type(group) == 'string' and string.sub(group, 1, 7) == '~group:' and ARGV[1] ~= 'acquire' then
  if ARGV[1] ~= 'renew' and ARGV[1] ~= 'extend' then
    return redis.error_reply('TRYAGAIN the holders of a shared lock cannot change while its slot moves')
  end
  -- The "!" makes group.lua lengthen all leases to the key's TTL, since it cannot tell whose it is.
  local lasts = math.max(redis.call('PTTL', KEYS[1]), tonumber(ARGV[3]))
  local marked = string.match(group, '^[^!]*') .. '!'
  local set = redis.pcall('SET', KEYS[1], marked, 'PX', string.format('%.0f', lasts))
  return set.err and set or 1
end
--#script lock_only.lua
--#file stale_cut.lua
-- stale_cut.lua: keeps a late copy of an extension from shortening a later one.

-- A request with `seen_end` shortens a lease only if that still ends then, in ms of the server's
-- time. Otherwise this returns the lease's end, with which a client that still waits asks again.
local function unseen_end(seen_end, left, expiry)
  if not seen_end or left <= tonumber(expiry) then return end
  --#include clock.lua
  local now_us = read_clock()
  local lease_end = now_us and string.sub(now_us, 1, -4) + left
  -- TIME and PTTL read the clock a moment apart.
  if lease_end and math.abs(lease_end - seen_end) > 2 then return lease_end end
end
--#file stale_entries.lua
-- stale_entries.lua: the queue of a server that has missed writes may list a holder as a waiter.

--#include keys.lua

-- The entries of `token` in the sorted set `key`, up to rank `last`.
local function entries_of(token, key, last)
  local found = {}
  for _, waiter in ipairs(call('ZRANGE', key, '0', last)) do
    local _, _, length, _, _, named = string.match(waiter, '$QUEUE_ENTRY(.*)')
    if length and string.sub(named, 1, length) == token then found[#found + 1] = waiter end
  end
  return found
end

-- Whether the lock is only reserved for `token`, a polling waiter that does not hold it yet.
local function is_reserved(token)
  return entries_of(token, seen, '-1')[1] ~= nil
end

local function remove_entries(token)
  for _, waiter in ipairs(entries_of(token, queue, '99')) do
    call('ZREM', queue, waiter)
    call('ZREM', seen, waiter)
  end
end
--#file take_over.lua
-- take_over.lua: grants a lock that is already the caller's, or is free while there are waiters.
-- `caller` has the arguments of acquire.lua: { token, expiry, owner, kept, entry }.

--#include fence.lua
--#include watchers.lua

-- Takes the caller out of the queue, and returns its fence.
local function record_grant(caller, now_us)
  if caller.entry then
    call('ZREM', queue, caller.entry)
    call('ZREM', seen, caller.entry)
  end
  return next_fence(grant, now_us, now_us .. caller.owner, caller.kept)
end

-- The lock is the caller's: a reply or a message was lost, or it was reserved for this polling
-- waiter. Only a reservation is shortened, since a lease may have been extended. Returns the fence.
local function confirm_grant(caller, now_us)
  local was_reserved = caller.entry and call('ZREM', seen, caller.entry) == 1
  local before, expiry = call('PTTL', lock), tonumber(caller.expiry)
  if was_reserved or before < expiry then call('PEXPIRE', lock, caller.expiry) end
  local fence = record_grant(caller, now_us)
  if was_reserved and before > expiry then hint_first(expiry) end
  return fence
end

-- The holder has died, so this request does the hand-off. Returns the caller's reply, or else nil
-- and the token of the waiter that gets the lock.
local function grant_in_order(caller, is_repeat, now_us)
  --#include hand_to.lua
  --#include newest.lua
  local known, flights, holder = {}, {}, nil
  while not holder do
    local head = call('ZRANGE', queue, '0', '0', 'WITHSCORES')
    local waiter, ticket = head[1], head[2]
    if waiter and string.find(waiter, '$QUEUE_ENTRY~flight:') then waiter, ticket = newest_flight(flights) end
    if not waiter or waiter == caller.entry then
      local set = try('SET', lock, caller.token, 'PX', caller.expiry)
      if set.err then return set end
      if not waiter and is_repeat then
        --#include hint_all.lua
        hint_all(caller.entry)
      end
      -- The caller leaves the queue first, so that hint_first notifies other waiters instead.
      local fence = record_grant(caller, now_us)
      hint_first(caller.expiry)
      return fence
    end
    call('ZREM', queue, waiter)
    holder = hand_to(waiter, now_us - ticket, now_us, known)
  end
  -- If this request arrived after a later one of the same token, the caller may be the new holder.
  if holder == caller.token then call('PEXPIRE', lock, caller.expiry) end
  hint_first(call('PTTL', lock))
  return holder == caller.token and record_grant(caller, now_us), holder
end
--#file touch.lua
-- touch.lua: the first write of a holder's request. It makes a replica refuse instead of answering
-- from stale data, and a server at maxmemory accept the writes that follow.

--#include calls.lua

-- Keeps the grant record at `key` for `kept` ms if it `is_ours`. Another holder's record keeps its
-- TTL, since it has to outlive that holder's lease. Returns a failure or nil.
local function touch_record(key, kept, is_ours)
  local left = not is_ours and try('PTTL', key)
  if type(left) == 'number' and left > 0 then kept = string.format('%.0f', left) end
  local written = try('PEXPIRE', key, kept)
  if type(written) == 'table' then return written end
end
--#file watchers.lua
-- watchers.lua: finds the waiters that wake at the end of the holder's lease: the first of each of
-- two processes, because the waiters of a process die together.
--
-- One process may have thousands of waiters at the head, so the search leaves a bookmark in `seen`:
-- all entries with a ticket below the score of "~bookmark" belong to one process. Removing entries
-- keeps that true, and a waiter that queues with an old ticket lowers the score (requeue.lua).
-- Scripts of 2.1 do not, but they then set the queue's usual TTL. So the search doubles the TTL,
-- and the bookmark counts only while it is longer than usual.

--#include keys.lua
--#include channel_of.lua
--#include publish.lua

-- Returns the first entry, the first entry of another process, and the rank of that. It stops at
-- the first entry if its channel is `led`, and after about `most` entries that were not known.
local function watchers(led, most)
  local PAGE, LONGEST_PAGE = 10, 500
  local page = try('ZRANGE', queue, '0', '9')
  -- ZRANGE fails in a migrating slot if the queue was just emptied: its key counts as moved.
  if page.err then return end
  if #page < 2 then try('ZREM', seen, '~bookmark') end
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
  local bookmark = call('PTTL', queue) > tonumber(QUEUE_KEPT_MS) and try('ZSCORE', seen, '~bookmark')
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
    and type(try('ZADD', seen, call('ZSCORE', queue, last), '~bookmark')) == 'number' then
    call('PEXPIRE', seen, QUEUE_KEPT_MS)
    call('PEXPIRE', queue, string.format('%.0f', 2 * QUEUE_KEPT_MS))
  end
  return first, second, from
end

-- Tells the watchers that the holder's lease ends in `left` ms, so that they wake then. `led` is
-- the channel of the process that was first before, and is passed only if the lease ends no earlier
-- than before. If that process is still first, the second needs no message.
local function hint_first(left, led)
  -- The search is limited, so that it does not block the server. The next one goes on from there.
  local first, second = watchers(led, 10000)
  left = string.format('%.0f', left)
  for _, waiter in ipairs({ first, second }) do
    local _, _, length, channel, id, named = string.match(waiter, '$QUEUE_ENTRY(.*)')
    if string.sub(channel, 1, 1) ~= '-' then publish(channel, left, id, length, string.sub(named, 1, length)) end
  end
end
