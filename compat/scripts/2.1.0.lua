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
-- returns fence                                granted: the lease lasts for expiry
--         -server time us                      busy
--         {server time us, left ms, place, foreign}
--         busy, to a waiter that has queued before. left: -1 if the record has no expiry; place:
--         how many waiters would notice the holder's death before this one; foreign: 1 if no script
--         granted the lock, so its release wakes no waiter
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
local record, kept = now_us .. ARGV[3], ARGV[4]

-- Write first, so that a replica refuses instead of answering from stale data.
local written = pcall('PEXPIRE', grant, kept)
if type(written) == 'table' then return written end
local holder = pcall('GET', lock)
if type(holder) == 'table' then return holder end
local is_given = holder == ARGV[5] or holder == ARGV[1]
if not is_given then return '-' .. now_us end

-- During a failover pause the giver may not be the holder: the server may have lost a later grant.
local pause_left = nil
--#include gate.lua
if pause_left then return { now_us, 0, 0, 0, pause_left } end

local before, expiry = call('PTTL', lock), ARGV[2]
-- If this is a repeated request that arrives after an extension, keep the longer lease.
if holder == ARGV[1] and before > tonumber(expiry) then expiry = string.format('%.0f', before) end
local set = pcall('SET', lock, ARGV[1], 'PX', expiry)
if set.err then return set end
-- A new fence lets a store distinguish the giver's late writes from those of the new holder.
--#include fence.lua
--#include waiters.lua
--#include hint_first.lua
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

local call, pcall = redis.call, redis.pcall
--#include role.lua
--#include clock.lua
--#include records.lua

if type(info) ~= 'string' or not string.find(info, 'master_replid:' .. ARGV[1], 1, true) then return 0 end
local is_server = ARGV[2] == 'server'
local history, since, longest, state = read_era(KEYS[1])
-- A slot without a record inherits from its server.
if not history then return is_server and 0 or 1 end
local lineage = is_server and read_lineage() or {}
longest = tonumber(longest)

if ARGV[3] == '' then
  -- A late proof would bring back the previous primary's pause.
  lineage.former_run = nil
  if since ~= LONG_AGO then lineage.lifted = since end
  history, since, state = ARGV[1], LONG_AGO, PAUSED
else
  local new, is_recent = tonumber(ARGV[3]), now_us - since < 1000 * (longest + 1)
  if history ~= ARGV[1] or state == UNCONFIRMED or (state == PAUSED and is_recent) then return 0 end
  if new > longest and not is_recent then
    -- The pause must stay over with the new length, also for a slot that moves (see check_era.lua).
    since = string.format('%.0f', math.min(tonumber(since), now_us - 2000 * (new + 1000)))
  end
  longest, lineage.longest, lineage.setter = new, ARGV[3], ARGV[4]
end
write_era(history, since, longest, state, math.max(call('PTTL', KEYS[1]), 2 * longest))
if lineage.history == history then write_lineage(lineage) end
return 1
--#file channel.lua unchanged
--#file check_era.lua
-- check_era.lua: returns the server's replication id (`history`) and the rest of its failover
-- pause. Starts a pause if the id is new: after a failover or a restart, or with another server's
-- data.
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
--                  'service'  a primary that may have replaced another
--                  'shard'    a cluster node, in its home slot. ARGV[6] lists the era keys of
--                             possible former home slots, separated by spaces
--                  'slot'     one slot of a cluster node. ARGV[6] to ARGV[10] are the node's
--                             history, since, state, ancestors and lifted (see records.lua)
--                  'home'     as 'slot', and the slot is the node's new home slot
-- returns {history, rest of the pause in ms, longest lease in ms, since, state, lineage record};
--         history is empty if scripts get no replication id from INFO

-- The TTL of a slot's era record. A slot that was unused for an hour has no lease, and its old
-- record could start a needless pause on the server that the slot moves to.
local SLOT_KEPT_MS = 3600000
local NO_HISTORY = string.rep('0', 40)

local call, pcall = redis.call, redis.pcall
--#include role.lua
local history = string.match(type(info) == 'string' and info or '', 'master_replid:(%x+)')
--#include clock.lua
--#include records.lua

local scope = ARGV[5]
local known, since, longest, state = read_era(KEYS[1])
local lengthens = tonumber(ARGV[1]) > tonumber(longest or 0)
longest = math.max(tonumber(longest or 0), tonumber(ARGV[1]))
-- If the pause begins in the future, the clock was set back: restart the pause now.
if since and known == history and since > now_us then since = now_us end
local function left() return math.max(0, math.floor((since - now_us) / 1000) + longest + 1) end
-- Without a replication id no failover is detected: report only a pause that others have recorded.
if not history then
  return { '', state == PAUSED and since <= now_us and left() or 0, longest, '0', PRISTINE, '' }
end
local before = string.match(info, 'master_replid2:(%x+)') or NO_HISTORY

-- The latest time at which the server can have started, given that its uptime may be rounded up.
local function started()
  local seconds = string.match(call('INFO', 'server'), 'uptime_in_seconds:(%d+)')
  return string.format('%.0f', now_us - math.max(0, (seconds or 0) - 1) * 1000000)
end

-- Whether the replication id surely comes from a restart, not a failover. The server must show no
-- sign of replicas, because a promoted server clears `master_replid2` when its first one attaches.
local function began_with_restart()
  -- In a replicated service, a replica may restart as the primary without any sign of a failover.
  if scope == 'service' then return false end
  local no_replicas = { 'connected_slaves:0\r', 'repl_backlog_active:0\r', 'master_replid2:' .. NO_HISTORY }
  for _, word in ipairs(no_replicas) do
    if not string.find(info, word, 1, true) then return false end
  end
  return true
end

local needs_replicas, server_since, server_state = ARGV[3] ~= '-', nil, nil
-- The latest start of a pause in other slots' records with an older replication id; nil if none.
local earlier_since = nil
local inherits = (scope == 'slot' or scope == 'home') and ARGV[6] == history
if inherits then
  server_since, server_state = ARGV[7], ARGV[8]
elseif scope == 'shard' and known ~= history and ARGV[2] ~= history then
  -- If the slot that stores this node's record has just arrived, the pause is recorded in another
  -- slot. Such keys cannot be declared in KEYS; if the server refuses them, they count as absent.
  for key in string.gmatch(ARGV[6], '%S+') do
    local other, other_since, _, other_state = read_era(key)
    local counts = other_state == PAUSED
      or (other_state == PRISTINE and ARGV[2] == '' and not needs_replicas)
    if other == history and counts and other_since <= now_us then
      server_since, server_state = other_since, other_state
      if other_state == PAUSED then break end
    elseif other and other ~= history then
      local began = other_state == PRISTINE and '' or other_state == PAUSED and other_since or now_us
      if began >= (earlier_since or '') then earlier_since = began end
    end
  end
end

local is_slot = server_state ~= nil
--#include lineage.lua
--#include inherit.lua
if known == history then
  follow_confirmed_server()
  lift_inherited_pause()
  local is_open = state == UNCONFIRMED or (state == PRISTINE and left() > 0)
  -- The slot takes the server's pause only if that began after the slot arrived, at `since`.
  if is_open and is_slot and server_state == PAUSED and since <= server_since then
    since, state = server_since, PAUSED
  elseif state == UNCONFIRMED then
    -- The pause begins only when enough replicas follow this server: until then the previous
    -- primary may still get leases acknowledged.
    if not needs_replicas or ARGV[3] == history then since, state = now_us, PAUSED end
  elseif is_open and needs_replicas then
    state, lineage.cause = UNCONFIRMED, 'replicas'
  elseif is_open and ARGV[2] ~= '' and ARGV[2] ~= history and not is_ancestor(seen) then
    since, state, lineage.cause = now_us, PAUSED, 'restart'
  end
elseif is_slot and not known then
  -- The slot was long unused.
  inherit(server_since, server_state)
elseif is_slot and (known == before or is_ancestor(known)) then
  -- The slot's record is from before a failover of this server. The server's pause covers a wait
  -- for replicas that the slot had only inherited.
  if state == UNCONFIRMED and own_pause() then since, state = own_pause() end
  inherit(later_pause(since, state))
elseif is_slot and state ~= UNCONFIRMED and (state == PRISTINE or now_us - since > 2000 * longest) then
  -- Either the slot came with all its locks from a server whose pause was over (twice the pause is
  -- required, since that server has another clock), or this server has restarted with old data. To
  -- cover the restart, the slot takes the server's pause, or else one that began at its start.
  state = nil
  inherit(server_state == PRISTINE and started() or server_since,
    server_state == UNCONFIRMED and UNCONFIRMED or PAUSED)
elseif needs_replicas then
  since, state = now_us, UNCONFIRMED
else
  -- There is no pause unless grants may be lost: a record or the client knows an earlier
  -- replication id, or the server has replaced a primary whose last writes it may have missed.
  -- A slot gets here without `is_slot` if the id has changed since its node's state was read.
  local is_outdated = scope == 'slot' or scope == 'home'
  local may_forget = is_outdated or earlier_since or known or ARGV[2] ~= '' or string.find(before, '[^0]')
  local start = began_with_restart() and started() or now_us
  -- Pause from now if the slot came from a server in its pause, or data was lost without a restart.
  if is_slot or ARGV[2] == history or state == UNCONFIRMED then start = now_us end
  -- Never start earlier than a pause that was recorded under an older replication id.
  if state == PAUSED and since > start then start = since end
  if earlier_since and earlier_since > start then start = earlier_since end
  since, state = start, may_forget and PAUSED or PRISTINE
end

-- Always write, which renews the record's expiry. Every client calls this at least once a day.
local lineage_record = ''
if inherits and scope == 'slot' then
  write_era(history, since, longest, state, math.max(SLOT_KEPT_MS, 2 * longest))
elseif KEYS[1] then
  write_era(history, since, longest, state, KEPT_MS)
  if lengthens then lineage.longest, lineage.setter = ARGV[1], ARGV[4] end
  lineage_record = write_lineage(lineage)
end
local pause = state == PRISTINE and 0 or state == UNCONFIRMED and longest or left()
return { history, pause, longest, since, state, lineage_record }
--#file clock.lua unchanged
--#file enqueue.lua
-- enqueue.lua: the end of an acquire that was not granted. Queues the waiter `me`, if there is one,
-- and returns the busy reply. `holder_left` is the time until the lock may become free without a
-- release; nil: until the lock key expires.

local added = 0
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
  if has_queued or not has_queue then call('PEXPIRE', queue, QUEUE_KEPT_MS) end
else
  -- A write without effect, so that a replica refuses instead of answering from stale data.
  local written = pcall('ZREM', seen, '')
  if type(written) == 'table' then return written end
end
if not has_queued then return pause_left and { now_us, pause_left, 0, 0, pause_left } or '-' .. now_us end

--#include waiters.lua
--#include place.lua
if added == 1 and call('ZCARD', queue) == 1 then
  --#include hint_all.lua
end
local rank, left, foreign = call('ZRANK', queue, me), holder_left or call('PTTL', lock), 0
if rank > 1 then rank = bury_dead() end
if pause_left then return { now_us, math.max(left, pause_left), place_of(rank), 0, pause_left } end
if rank <= 2 then
  local last = pcall('GET', grant)
  local _, _, start = string.match(type(last) == 'string' and last or '', '$GRANT_RECORD()')
  if not start or string.sub(last, start, start + #holder - 1) ~= holder then foreign = 1 end
end
return { now_us, left, place_of(rank), foreign }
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
--
-- Reads `era_key`. Defines `history`, `left` (the rest of the pause in ms) and `pause` (its name in
-- `shown`). `left` is nil if the record's replication id is not the server's. The script
-- compares the ids itself, because the client may not know of the last failover yet.

--#include role.lua
local era = pcall('GET', era_key)
if type(era) ~= 'string' then era = '' end
local history, left, pause = string.sub(era, 1, 40), nil, nil
-- If this user may not run INFO, trust the record that other clients have written.
local is_current = type(info) ~= 'string'
  or (era ~= '' and string.find(info, 'master_replid:' .. history, 1, true))
  -- Also trust it if the server has no replication id (Kvrocks).
  or not string.find(info, 'master_replid:', 1, true)
-- Bytes 42 to 57 are <over>. Times can be compared as text, because all have sixteen digits.
if is_current and now_us >= string.sub(era, 42, 57) then
  left = 0
elseif is_current then
  local over, since, longest, state = string.match(era, '^%x+ (%d+) (%d+) (%d+) ([012])$')
  -- If the clock was set back to before `since`, `left` stays nil and the client runs
  -- check_era.lua.
  if over and now_us >= since then
    left, pause = math.ceil((over - now_us) / 1000), history .. ' ' .. since
    -- In state 0 the pause has not begun, and a restore must not end it: until replicas follow this
    -- server, the previous primary may still grant a lock that its holder releases here.
    if state == '0' then left, pause = tonumber(longest), nil end
  end
end
--#file extend.lua unchanged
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
  if redis.pcall('GET', KEYS[1]) == ARGV[1] or (ARGV[5] and redis.call('ZSCORE', KEYS[2], ARGV[5])) then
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
--#file flight/invalidate.lua
-- flight/invalidate.lua: delete the stored result, and keep a running computation from storing one.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then result (see store.lua)
-- ARGV[1] kept    ms for which a running computation is remembered
-- returns 1

--#include keys.lua
--#include role.lua
local result, holder = KEYS[5], pcall('GET', lock)

-- DEL is the first write, so that a server at maxmemory accepts the SET too.
local deleted = pcall('DEL', result)
if type(deleted) == 'table' then return deleted end
if type(holder) == 'string' and string.find(holder, '^~flight:') then
  call('SET', result, '!' .. holder, 'PX', ARGV[1])
end
return 1
--#file flight/newest.lua
-- newest.lua: if `waiter`, the head of the queue, wants a result, sets `waiter` and `ticket` to the
-- one with the newest caller among the consecutive waiters that want it. That caller has the most
-- time left to compute. The including script declares `flights`, which keeps the others in case
-- this one is dead.
--
-- A subscribed waiter may stand for several callers, and its score in `seen` is the time at which
-- the newest began. For any other waiter the ticket counts.

if waiter and string.find(waiter, '$QUEUE_ENTRY~flight:') then
  if not (flights and flights[1]) then
    -- The search is limited, so that it does not block the server.
    local SEARCHED, PAGE = 2000, 100
    flights = {}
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
  waiter, ticket = newest[1], newest[2]
  if newest[4] then call('ZREM', seen, waiter) end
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
  if string.find(waiter, '$QUEUE_ENTRY~flight:') then served[#served + 1] = waiter end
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
--#file gate.lua
-- gate.lua: during the failover pause, sets `pause_left` to the ms for which this lock must not be
-- granted. Omitted for a server that cannot have forgotten grants.

local era_key = KEYS[5]
--#include era.lua
if not left then
  return redis.error_reply('SETTLING no client has checked yet whether this server may have forgotten grants')
end
if left > 0 and not (pause and pcall('GET', KEYS[6]) == pause) then pause_left = left end
--#file hand_to.lua
-- hand_to.lua: grants the lock to `waiter`, the entry that the including script has just removed
-- from the queue, where its score was `ticket`. Sets the local `handed` to the waiter's token, or
-- to nil if the waiter is dead. The lock is set and the grant is published only after all checks
-- have passed.

local lease, kept, length, channel, id, named = string.match(waiter, '$QUEUE_ENTRY(.*)')
local window, handed = channel and string.match(channel, '^-(%d+)'), nil
if window then
  -- A polling waiter gets no message. The lock is reserved while the waiter counts as alive, and
  -- its next poll takes the lock.
  local alive_until = call('ZSCORE', seen, waiter) or 0
  local left = alive_until - time[1] * 1000 - math.floor(time[2] / 1000)
  if left <= 0 then
    call('ZREM', seen, waiter)
  else
    -- Reserve for `window` at most: `left` is too long if the clock was set back. The entry stays
    -- in `seen`, so that the next poll recognises the reservation and starts the lease.
    handed = string.sub(named, 1, length)
    call('SET', lock, handed, 'PX', string.format('%.0f', math.min(left, tonumber(window))))
  end
elseif channel then
  --#include listener.lua
  --#include overdue.lua
  if is_overdue then
    -- If the waiter is alive after all, this hint makes it ask again.
    pcall(PUBLISH, channel, id .. ' 0 0 0 ' .. length .. ' ' .. string.sub(named, 1, length) .. lock)
  elseif not is_deserted then
    handed = string.sub(named, 1, length)
    call('SET', lock, handed, 'PX', lease)
    local record = now_us .. ' ' .. length .. ' ' .. named
    --#include fence.lua
    -- If PUBLISH is denied, the waiter discovers the grant at its next poll.
    pcall(PUBLISH, channel,
      id .. ' ' .. now_us .. ' ' .. fence .. ' ' .. lease .. ' ' .. length .. ' ' .. handed .. lock)
  end
end
--#file hint_all.lua unchanged
--#file hint_first.lua unchanged
--#file holders.lua
-- holders.lua: sets the local `holders` to the values of the first `count` of `keys`.

-- An ACL that was written for single locks lacks MGET, and a refusal would fill ACL LOG.
local holders = redis.acl_check_cmd and redis.acl_check_cmd('MGET', keys[1])
  and call('MGET', unpack(keys, 1, count))
if not holders then
  holders = {}
  for at = 1, count do holders[at] = redis.pcall('GET', keys[at]) end
end
--#file inherit.lua
-- inherit.lua: how a cluster slot takes over its server's failover pause, and drops it again when a
-- proof has ended it. Meanwhile the key `inherited`, beside the slot's era record, keeps the slot's
-- own pause: "<history> <since of the inherited pause> <own since> <own state>".

-- The slot's own pause if it began after the server's, as it does when the slot has come from a
-- paused server. Otherwise the server's.
local function later_pause(own_since, own_state)
  local is_later = own_state ~= PRISTINE and server_state ~= UNCONFIRMED
    and (server_state == PRISTINE or own_since > server_since)
  if not is_later then return server_since, server_state end
  return own_since > now_us and now_us or own_since, own_state
end

-- Replaces the slot's `since` and `state`. A `state` of nil means that it had no pause of its own.
local function inherit(new_since, new_state)
  local own = state and since .. ' ' .. state or new_since .. ' ' .. PRISTINE
  since, state = new_since, new_state
  local kept = state == UNCONFIRMED and SLOT_KEPT_MS or state == PAUSED and left() or 0
  if since == server_since and kept > 0 then
    local record = history .. ' ' .. since .. ' ' .. own
    pcall('SET', beside_era('inherited'), record, 'PX', string.format('%.0f', kept))
  end
end

-- The start and state of the slot's own pause, if its present one is inherited. An older client may
-- keep no such record, and then the pause stays.
local function own_pause()
  local pattern = '^' .. known .. ' ' .. since .. ' (%d+) ([012])$'
  return string.match(get(beside_era('inherited')), pattern)
end

local function lift_inherited_pause()
  if not inherits or state ~= PAUSED or since ~= ARGV[10] then return end
  local own_since, own_state = own_pause()
  if own_since then since, state = later_pause(own_since, own_state) end
end

-- A slot that has inherited the wait for replicas inherits again once its server's pause has begun.
-- A pause of its own would outlast the proof.
local function follow_confirmed_server()
  if not inherits or state ~= UNCONFIRMED or server_state == UNCONFIRMED then return end
  -- The client may have read the server's state before the wait began.
  if server_since < since and ARGV[10] < since then return end
  local own_since, own_state = own_pause()
  if not own_since then return end
  since, state = own_since, own_state
  inherit(later_pause(since, state))
end
--#file inspect.lua unchanged
--#file keys.lua
-- keys.lua: the keys of a lock, and the formats of their contents.
--
-- KEYS[1] lock    the lock record: a plain string, the owner token of the holder
-- KEYS[2] queue   sorted set: waiter -> ticket (server time in us at first arrival)
-- KEYS[3] seen    sorted set: waiter that polls -> server time in ms until which it counts as alive
-- KEYS[4] grant   string: the last grant, "<fence> <length of token> <token><label>"
--
-- A queue entry is "<expiry ms> <fence retention ms> <length of token> <channel> <id>
-- <token><label>". A polling waiter has "-<window ms>" as its channel. The digits of <id> before
-- its last 14 are the waiter's block time in seconds; without them it has no limit.
--
-- A message is "<id> <time us> <fence> <expiry ms> <length of token> <token><lock>". A time and a
-- fence of 0 make it a hint instead of a grant: the waiter is near the head of the queue, and the
-- holder's lease ends in <expiry ms>. A hint with id 0 and no token is for all waiters of the lock.

local lock, queue, seen, grant = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local call, pcall = redis.call, redis.pcall
--#file lineage.lua
-- lineage.lua: brings the server's lineage record (see records.lua) up to date, as `lineage`. If
-- the replication id is new and no write can have been lost, sets `known` to the new id, so that
-- check_era.lua starts no pause. If a proof can show that, saves what prove.lua needs.

local MAX_ANCESTORS = 8
local seen = string.match(ARGV[2], '^%x*')
local lineage = inherits and { ancestors = ARGV[9] ~= '' and ARGV[9] or nil } or read_lineage()

local function is_ancestor(id)
  return #id == 40 and string.find(lineage.ancestors or '', id, 1, true) ~= nil
end

local function find_info(section, pattern)
  local text = pcall('INFO', section)
  return type(text) == 'string' and string.match(text, pattern) or nil
end

-- `ancestors` with the byte counts of the previous primary and of this one, for proof.rs. A primary
-- reads no replication stream, so its count holds for as long as its replication id.
local function with_counts(ancestors)
  local items = { string.match(ancestors, '^%x[%x,]*%x') }
  items[#items + 1] = string.match(ancestors, '#' .. string.sub(before, -16) .. '=%d+;')
  local bytes = find_info('stats', 'total_net_repl_input_bytes:(%d+)')
  items[#items + 1] = bytes and '#' .. string.sub(history, -16) .. '=' .. bytes .. ';'
  return items[1] and table.concat(items, ',')
end

-- A flush deletes the records too, so a new client finds its only trace in the statistics.
local function has_flushed() return find_info('commandstats', 'cmdstat_flush%a+:calls=[1-9]') end

local function cause()
  local is_blank = not (known or lineage.history or seen ~= '' or is_slot or earlier_since)
  if is_blank and has_flushed() then return 'flush' end
  if not known and (seen == history or lineage.history == history) then
    -- A flush would not have spared the lineage record.
    local may_be_flush = not lineage.history and has_flushed()
    return not may_be_flush and find_info('stats', 'evicted_keys:[1-9]') and 'eviction' or 'flush'
  end
  if before ~= NO_HISTORY and scope ~= 'server' then return 'failover' end
  return (known or ARGV[2] ~= '' or before ~= NO_HISTORY) and 'restart' or 'replicas'
end

if not (inherits and scope == 'slot') then
  local run = find_info('server', 'run_id:(%x+)')
  -- A primary gets a new id, and no previous one, when its first replica attaches or when it frees
  -- its backlog. A primary that was a replica in between has a previous id.
  local is_same_primary = run and lineage.run == run and before == NO_HISTORY
  local is_successor = lineage.history == before
  local new_cause = known ~= history and cause() or nil
  if lineage.history ~= history and not inherits then
    local former = lineage
    lineage = { longest = former.longest, setter = former.setter }
    if is_same_primary or is_successor then
      local all = former.history .. (former.ancestors and ',' .. former.ancestors or '')
      local ids, counts = string.match(all, '^([%x,]*%x)(.*)$')
      lineage.ancestors = string.sub(ids, 1, 41 * MAX_ANCESTORS - 1) .. counts
      -- If an older client has replaced the era record, the previous pause is no longer known.
      if known == former.history and state ~= UNCONFIRMED and not is_slot then
        lineage.former_run, lineage.former_since, lineage.former_state = former.run, since, state
      end
    end
  elseif known ~= history then
    lineage.former_run = nil
  end
  -- A client that knew an unrelated id may have been at a second successor of the previous primary.
  -- That server's grants are not here, so nothing can be proved.
  if seen ~= '' and seen ~= history and not is_ancestor(seen) then lineage.former_run = nil end
  if known ~= history and is_same_primary and lineage.former_run then
    known, lineage.former_run, new_cause = history, nil, nil
    since, state = carried_over(since, state, longest)
  end
  lineage.ancestors = with_counts(lineage.ancestors or '')
  lineage.history, lineage.run, lineage.cause = history, run, new_cause or lineage.cause
end
--#file listener.lua unchanged
--#file lock_only.lua unchanged
--#file once_begin.lua unchanged
--#file once_end.lua unchanged
--#file overdue.lua
-- overdue.lua: sets the local `is_overdue` if a waiter's block time ended over a second ago.
-- Such a waiter would have left the queue, so its host is gone even if it is still subscribed. The
-- including script supplies `now_us`, and the waiter's `id` (nil if malformed) and `ticket`.

-- The id is cut as text, because it has more digits than a Lua number keeps.
local is_overdue = id and #id > 14 and now_us - ticket > (string.sub(id, 1, -15) + 1) * 1000000
--#file place.lua unchanged
--#file preview.lua
-- preview.lua: replies as check_era.lua would, and changes nothing. It has the same KEYS and ARGV.

local READS = { GET = true, INFO = true, TIME = true }
local function only_reads(run)
  return function(command, ...) if READS[command] then return run(command, ...) end end
end
-- Hides the server's `redis` from the code below.
local redis = { call = only_reads(redis.call), pcall = only_reads(redis.pcall), error_reply = redis.error_reply }
--#include check_era.lua
--#file prove.lua unchanged
--#file records.lua
-- records.lua: reads and writes an era record (see era.lua), and the lineage record beside it.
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
-- The lineage key is not in KEYS, so that an ACL that allows only the era key loses only the proof.

local KEPT_MS = 2592000000
-- The pause waits for replicas, has begun, or is not needed because no grant is known to be lost.
local UNCONFIRMED, PAUSED, PRISTINE = '0', '1', '2'
local LINEAGE_FIELDS = { 'history', 'run', 'ancestors', 'cause', 'former_run', 'former_since',
  'former_state', 'lifted', 'longest' }

local function get(key)
  local text = key and pcall('GET', key)
  return type(text) == 'string' and text or ''
end

-- The key `name` in the slot of the era record.
local function beside_era(name) return KEYS[1] and string.sub(KEYS[1], 1, -4) .. name end

-- Returns the replication id, the start of the pause, the longest lease and the state.
local function read_era(key) return string.match(get(key), '^(%x+) %d+ (%d+) (%d+) ([012])$') end

local function write_era(history, since, longest, state, kept)
  local over = since
  if state == UNCONFIRMED then
    over = string.rep('9', 16)
  elseif state == PAUSED then
    over = string.format('%.0f', since + (longest + 1) * 1000)
  end
  kept = string.format('%.0f', kept)
  -- A server at maxmemory accepts SET only from a script that has already written.
  call('PEXPIRE', KEYS[1], kept)
  call('SET', KEYS[1], string.format('%s %s %s %.0f %s', history, over, since, longest, state), 'PX', kept)
end

local function read_lineage()
  local pattern = '^' .. string.rep('(%S+) ', #LINEAGE_FIELDS) .. '(.*)$'
  local words, lineage = { string.match(get(beside_era('lineage')), pattern) }, {}
  for at, name in ipairs(LINEAGE_FIELDS) do lineage[name] = words[at] ~= '-' and words[at] or nil end
  lineage.setter = words[#LINEAGE_FIELDS + 1]
  return lineage
end

-- Returns the text of the record.
local function write_lineage(lineage)
  local text = ''
  for _, name in ipairs(LINEAGE_FIELDS) do text = text .. (lineage[name] or '-') .. ' ' end
  text = text .. (lineage.setter or '')
  pcall('SET', beside_era('lineage'), text, 'PX', string.format('%.0f', KEPT_MS))
  return text
end

-- The start and state of the pause after a change of replication id that lost no write. An
-- unfinished pause goes on. PRISTINE is kept only while a returning client may still turn it into
-- a pause, because it also makes a slot from another server pause.
local function carried_over(since, state, longest)
  if since > now_us then since = now_us end
  return since, now_us - since > 1000 * (longest + 1) and PAUSED or state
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
    if waiting ~= 1 and string.find(waiter, '$QUEUE_ENTRY~flight:') and type(pcall('ZCARD', queue)) == 'number' then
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
  local mine, first = channel_of(me), nil
  local from, size = 0, 10
  while from < rank do
    local to = string.format('%.0f', math.min(from + size, rank) - 1)
    for _, waiter in ipairs(call('ZRANGE', queue, string.format('%.0f', from), to)) do
      local channel = channel_of(waiter)
      first = first or channel
      if channel == mine or channel ~= first then return false end
    end
    from, size = from + size, 500
  end
  return true
end

-- If the waiter that left had that job, a message passes the job to the next waiter.
if rank and has_watched() then hint_first(0, rank == 0 and channel_of(me)) end
return not_ours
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

local keys, call, sub, unpack = KEYS, redis.call, string.sub, table.unpack or unpack
local tokens, length, kept = ARGV[1], tonumber(ARGV[2]), ARGV[3]
local count = #tokens / length

local function release(KEYS, ARGV)
  --#include release.lua
end

-- A lock for which nobody waits needs no hand-off, and so no failover check.
local has_queues = call('EXISTS', unpack(keys, count + 1, 2 * count)) > 0
--#include holders.lua
local free, others = {}, {}
for at = 1, count do
  if holders[at] == sub(tokens, (at - 1) * length + 1, at * length)
    and not (has_queues and call('EXISTS', keys[count + at]) == 1) then
    free[#free + 1] = keys[at]
    if kept then redis.pcall('PEXPIRE', sub(keys[count + at], 1, -#'queue' - 1) .. 'grant', kept) end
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
--#file renew.lua unchanged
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

local keys, call, sub, unpack = KEYS, redis.call, string.sub, table.unpack or unpack
local tokens, length, expiry, kept = ARGV[1], tonumber(ARGV[2]), ARGV[3], ARGV[4]
local count, shortest = #tokens / length, tonumber(expiry)

for at = 1, count do call('PEXPIRE', keys[count + at], kept) end
--#include role.lua
--#include holders.lua
local replies = { 1 }
for at = 1, count do
  if holders[at] == sub(tokens, (at - 1) * length + 1, at * length) then
    local left = call('PTTL', keys[at])
    call('PEXPIRE', keys[at], left > shortest and string.format('%.0f', left) or expiry)
  else
    replies[#replies + 1] = at
    replies[#replies + 1] = 0
  end
end
return replies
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

-- Write first, so that a replica refuses instead of answering from stale data.
local kept = pcall('PEXPIRE', grant, ARGV[4])
if type(kept) == 'table' then return kept end
local holder = pcall('GET', lock)
if type(holder) == 'table' then return holder end
local era_key = KEYS[5]
--#include era.lua
local pause_left = left and left > 0 and history == ARGV[6]
local has_shown = pause and pcall('GET', KEYS[6]) == pause

local last = pcall('GET', grant)
local fence, length, start = string.match(type(last) == 'string' and last or '', '$GRANT_RECORD()')
fence = tonumber(fence or 0)
local function names(token)
  return start and tonumber(length) == #token and string.sub(last, start, start + #token - 1) == token
end
local votes, is_owed = ARGV[7] == '1' or ARGV[7] == '2', ARGV[7] == '2'
-- Whether a server of a quorum lacks the holder's lock and may set it. If the grant record names
-- this holder, the lock may have been released by force, so a majority must have renewed it since.
local lacks_vote = votes and left == 0 and not holder and (is_owed or not names(ARGV[1]))

if holder == ARGV[1] then
  if call('PTTL', lock) < tonumber(ARGV[2]) then call('PEXPIRE', lock, ARGV[2]) end
elseif not (pause_left or lacks_vote) or (has_shown and not holder) then
  -- Nothing may be restored, or the lock was restored in this pause and has been released since.
  return 0
else
  -- Whether the lock is only reserved for a polling waiter, which does not hold it yet.
  local function is_kept()
    for _, waiter in ipairs(call('ZRANGE', seen, '0', '-1')) do
      local _, _, size, _, _, from = string.match(waiter, '$QUEUE_ENTRY()')
      if size and string.sub(waiter, from, from + size - 1) == holder then return true end
    end
    return false
  end
  -- Another holder is replaced only if its fence is lower: the server has missed later grants. In a
  -- quorum it is never replaced: it may yet win a majority, and two servers' fences have no order.
  if holder and (votes or not (fence < tonumber(ARGV[5]) and (names(holder) or is_kept()))) then return 0 end
  -- Refuse if the record shows a later grant, or that this grant was released, possibly by force.
  if not holder and fence >= tonumber(ARGV[5]) and not (is_owed or names(ARGV[1])) then return 0 end
  call('SET', lock, ARGV[1], 'PX', ARGV[2])
  -- Keep the recorded fence if it is greater than the holder's. That happens if this server voted
  -- last, executed a repeated request, or briefly gave its vote to a rival.
  call('SET', grant, string.format('%.0f', math.max(fence, tonumber(ARGV[5]))) .. ARGV[3], 'PX', ARGV[4])
  -- A stale queue may still list the holder as a waiter.
  for _, waiter in ipairs(call('ZRANGE', queue, '0', '99')) do
    local _, _, size, _, _, from = string.match(waiter, '$QUEUE_ENTRY()')
    if size and string.sub(waiter, from, from + size - 1) == ARGV[1] then
      call('ZREM', queue, waiter)
      call('ZREM', seen, waiter)
    end
  end
end
-- Record the restore, which ends the pause for this lock. A server of a quorum must not do so,
-- because another client may hold the lock with a vote that this server has forgotten.
if pause_left and pause and ARGV[7] == '0' then
  call('SET', KEYS[6], pause, 'PX', ARGV[4])
  --#include waiters.lua
  --#include hint_first.lua
  -- Wake the waiters at the end of this lease; they would otherwise sleep until the pause ends.
  if not has_shown then hint_first(call('PTTL', lock)) end
end
return 1
--#file role.lua unchanged
--#file score.lua
-- score.lua: sets the local `score`, with which the caller's entry `me` is added to the queue. A
-- waiter that queues again, as after a failover, keeps its position: `ticket` is its old score.

local score = now_us
if has_queued and ticket < now_us then
  local _, _, _, _, id = string.match(me, '$QUEUE_ENTRY')
  --#include overdue.lua
  -- The caller is alive. If this server's clock is ahead, every hand-off would skip its old score.
  if not is_overdue then score = ticket end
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
    call('ZADD', queue, 'NX', score, me)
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
-- `admit` may have emptied the queue, so enqueue.lua must set the queue's expiry again.
has_queue = false
local holder_left = has_queued and first_lease_left()
--#include enqueue.lua
--#file share/admit.lua
-- admit.lua: defines `admit`, which grants the lock to the first waiters, in order, until one does
-- not fit. Needs group.lua.

-- Returns true if nobody is left ahead of the queue entry `caller`.
local function admit(caller)
  -- One script admits at most this many, so that it does not block the server.
  local MOST = 128
  -- A waiter that has queued for longer than this knows its position, and sleeps accordingly.
  local SLOW_US = 250000
  local admitted, listening, deserted = 0, {}, nil
  while admitted < MOST do
    local head = call('ZRANGE', queue, '0', '0', 'WITHSCORES')
    local waiter, ticket = head[1], head[2]
    if not waiter or waiter == caller then return true end
    local lease, kept, length, channel, id, named = string.match(waiter, '$QUEUE_ENTRY(.*)')
    local token = channel and string.sub(named, 1, tonumber(length))
    local wanted_retention = channel and kept - lease
    local window, is_alive = channel and string.match(channel, '^-(%d+)'), listening[channel or '']
    --#include overdue.lua
    if window then
      -- A polling waiter gets no message. Its share is reserved until its next poll is overdue.
      local left = (call('ZSCORE', seen, waiter) or 0) - now
      is_alive, lease = left > 0, text(math.min(left, tonumber(window)))
    elseif is_overdue then
      -- If the waiter is alive after all, this hint makes it ask again.
      is_alive = false
      publish(channel, id .. ' 0 0 0 ' .. length .. ' ' .. token .. lock)
    elseif channel and not is_alive then
      --#include listener.lua
      is_alive = not is_deserted
      listening[channel] = is_alive
    end
    -- A dead waiter is removed even if it does not fit, or it would block everyone behind it.
    if is_alive and not fits(token) then return false end
    call('ZREM', queue, waiter)
    if is_alive then
      local fence, is_share = give(token, string.sub(named, length + 1), lease), string.find(token, SHARE)
      admitted, retention = admitted + 1, wanted_retention
      if now_us - ticket > SLOW_US then
        led = not needs_hint and stored_end and now + lease >= stored_end and channel or nil
        needs_hint = true
      end
      if not window then
        -- Without the "s", a share asks again, and that request admits the waiters behind it.
        local mark = is_share and admitted < MOST and 's' or ''
        messages[#messages + 1] = channel
        messages[#messages + 1] = mark .. id .. ' ' .. now_us .. ' ' .. fence .. ' ' .. lease .. ' '
          .. length .. ' ' .. token .. lock
      end
      if not is_share then return false end
    elseif window then
      call('ZREM', seen, waiter)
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

--#include keys.lua
--#include clock.lua
local token, giver = ARGV[1], ARGV[5]

-- Write first, so that a replica refuses instead of answering from stale data.
local written = pcall('PEXPIRE', grant, ARGV[4])
if type(written) == 'table' then return written end
local holder = pcall('GET', lock)
if type(holder) == 'table' then return holder end
local has_queue, pause_left = call('EXISTS', queue) == 1, nil
--#include gate.lua
if pause_left then return { now_us, 0, 0, 0, pause_left } end

--#include group.lua
local fence = '-' .. now_us
if holds(giver) or holds(token) then
  if holder == giver then holder = false end
  -- The new token enters first, so that the group is never empty.
  fence = give(token, string.sub(string.match(ARGV[3], '^ %d+ (.*)'), #token + 1), ARGV[2])
  if giver ~= token then leave(giver) end
  --#include admit.lua
  admit()
  needs_hint, led = true, nil
end
save()
return fence
--#file share/group.lua
-- group.lua: the holders of a shared lock. Loads them, drops the expired ones, and defines the
-- functions that change them. The including script supplies `holder`, the value of the lock key,
-- and must call `save` before it returns.
--
-- A share's owner token is "~share:<weight>:<limit>:<unique>". A sole share is stored like a mutex.
-- From the second share on, the lock key holds "~group:<time>" and expires with the longest lease.
--
-- The last two KEYS are
-- shares  sorted set: token -> server time in ms at which its lease ends, and for each distinct
--         limit: limit -> the sum of those holders' weights, negated. It counts only while the lock
--         key names a group
-- labels  hash: token -> "<fence> <label>", for holders with a label

local shares, labels = KEYS[#KEYS - 1], KEYS[#KEYS]
local SHARE, GROUP, GROUP_LABEL = '^~share:(%d+):(%d+):', '~group:', 'shares'
local now_ms = string.sub(now_us, 1, -4)
local now = tonumber(now_ms)

-- The sum of weights for each limit: as it is now, and as `shares` has it.
local weights, stored_weights, is_group = {}, {}, false
-- When the group's longest lease ends: as it is now (nil: to be read again), and as the lock key
-- has it (nil: the key has to be written).
local group_end, stored_end = nil, nil
-- The last fence, and the rest of the grant record if that has to be written.
local last_fence, new_owner = nil, nil
-- Grants for `save` to publish, as pairs of channel and message.
local messages = {}
-- Whether the first waiters may sleep past the end of a lease. `led` is passed to `hint_first`.
local needs_hint, led = false, nil

local function text(number) return string.format('%.0f', number) end

local function count(token, sign)
  local weight, limit = string.match(token, SHARE)
  local sum = (weights[limit] or 0) + sign * weight
  weights[limit] = sum > 0 and sum or nil
end

local function close_if_empty()
  if next(weights) then return end
  call('DEL', lock, shares, labels)
  holder, is_group, stored_weights = false, false, {}
end

-- A group whose `shares` is missing (evicted) is no group here. Its lock key then counts as an
-- exclusive holder, so it admits nobody until it expires.
local highest = holder and string.sub(holder, 1, #GROUP) == GROUP
  and call('ZRANGE', shares, '-1', '-1', 'WITHSCORES')[2]
if highest then
  is_group, group_end = true, tonumber(highest)
  stored_end = group_end
  -- Scores can be too low after a slot has moved: share_only.lua has lengthened the lock key alone
  -- and marked it with "!", or this server's clock is ahead. Only the key's TTL is right then.
  local key_end = now + call('PTTL', lock)
  local is_marked, outlives_scores = string.sub(holder, -1) == '!', key_end > group_end + 1
  -- If this server's clock is behind, the key expires before the scores, and `save` lengthens it.
  if key_end < group_end - 1 then stored_end = key_end end
  if is_marked or outlives_scores then
    for _, token in ipairs(call('ZRANGE', shares, '0', '+inf', 'BYSCORE')) do
      call('ZADD', shares, 'GT', text(key_end + 1), token)
    end
    holder, group_end, stored_end = string.match(holder, '^[^!]*'), nil, nil
  end
  -- The sums have negative scores, so they come before the expired holders.
  local rows = call('ZRANGE', shares, '-inf', '(' .. now_ms, 'BYSCORE', 'WITHSCORES')
  for at = 1, #rows, 2 do
    local member, score = rows[at], tonumber(rows[at + 1])
    if score < 0 then
      weights[member], stored_weights[member] = -score, -score
    else
      call('ZREM', shares, member)
      pcall('HDEL', labels, member)
      count(member, -1)
    end
  end
  close_if_empty()
end

local function holds(token)
  return holder == token or (is_group and call('ZSCORE', shares, token) and true)
end

-- Whether `token` may join the holders: all weights together must stay within every limit.
local function fits(token)
  if not holder then return true end
  local weight, limit = string.match(token, SHARE)
  if not weight then return false end
  local used, least = tonumber(weight), tonumber(limit)
  if not is_group then
    local other_weight, other_limit = string.match(holder, SHARE)
    return other_weight and used + other_weight <= math.min(least, tonumber(other_limit))
  end
  for other_limit, sum in pairs(weights) do
    used, least = used + sum, math.min(least, tonumber(other_limit))
  end
  return used <= least
end

-- Adds `token` to the group for `lease` ms, or lengthens its lease to that.
local function enter(token, lease)
  local ends = now + lease + 1
  if call('ZADD', shares, 'GT', text(ends), token) == 1 then count(token, 1) end
  group_end = group_end and math.max(group_end, ends)
end

local function set_label(token, fence, label)
  if label ~= '' then pcall('HSET', labels, token, fence .. ' ' .. label) end
end

-- Returns the fence, the token and the label in the grant record.
local function last_grant()
  local record = pcall('GET', grant)
  local fence, length, named = string.match(type(record) == 'string' and record or '', '$GRANT_RECORD(.*)')
  if not fence or #fence ~= 16 then return '0', '', '' end
  return fence, string.sub(named, 1, tonumber(length)), string.sub(named, length + 1)
end

-- Turns a free lock or a sole share into a group.
local function open_group()
  -- An earlier group's keys remain if its lock key has expired, or was released by force.
  call('DEL', shares, labels)
  local first, left = holder, call('PTTL', lock)
  holder, is_group, group_end, stored_end = GROUP .. now_us, true, 0, nil
  if not first then return end
  enter(first, left < 0 and '$FENCE_RETENTION_MS' or left)
  local fence, token, label = last_grant()
  if token == first and not new_owner then set_label(first, fence, label) end
  if new_owner then set_label(first, last_fence, string.sub(string.match(new_owner, '^ %d+ (.*)'), #first + 1)) end
end

local function lengthen(token, lease)
  if is_group then
    enter(token, lease)
  elseif call('PTTL', lock) < tonumber(lease) then
    call('PEXPIRE', lock, lease)
  end
end

-- Makes the lease of the holder `token` end in `lease` ms, even if that shortens it.
local function replace_lease(token, lease)
  if is_group then
    call('ZADD', shares, text(now + lease + 1), token)
  else
    call('PEXPIRE', lock, lease)
  end
  group_end, needs_hint, led = nil, true, nil
end

-- The grant record must name the lock key's value, or a waiting mutex takes it for a foreign lock,
-- and a valid mutex cannot restore its lock over a stale group.
local function name_group() new_owner = ' ' .. #holder .. ' ' .. holder .. GROUP_LABEL end

-- Grants `lease` ms to `token`, which holds the lock already or fits. Returns the fence.
local function give(token, label, lease)
  if not holder then
    call('SET', lock, token, 'PX', lease)
    holder = token
  else
    if holder ~= token and not is_group then open_group() end
    lengthen(token, lease)
  end
  -- Fences stay text, because formatting a number costs almost as much as a command.
  local last = last_fence or last_grant()
  local fence = last < now_us and now_us or text(last + 1)
  last_fence = fence
  if is_group then
    name_group()
    set_label(token, fence, label)
  else
    new_owner = ' ' .. #token .. ' ' .. token .. label
  end
  return fence
end

-- Removes `token` from the holders. Returns whether it was one.
local function leave(token)
  if holder == token then
    holder = false
    return call('DEL', lock) == 1
  end
  if not is_group or call('ZREM', shares, token) == 0 then return false end
  pcall('HDEL', labels, token)
  count(token, -1)
  group_end = nil
  close_if_empty()
  return true
end

-- The ms until the first lease ends, which is when a permit may become free without a release.
local function first_lease_left()
  local first = is_group
    and call('ZRANGE', shares, '0', '+inf', 'BYSCORE', 'LIMIT', '0', '1', 'WITHSCORES')[2]
  return first and math.max(1, first - now) or call('PTTL', lock)
end

--#include waiters.lua

-- How long the record of a new grant outlives the lease. A script that grants sets this.
local retention = '$FENCE_RETENTION_MS'

-- Stores the changes. Grants are published last, so that a refused command leaves none unrecorded.
local function save()
  if is_group then
    for limit, sum in pairs(weights) do
      if stored_weights[limit] ~= sum then call('ZADD', shares, text(-sum), limit) end
    end
    for limit in pairs(stored_weights) do
      if not weights[limit] then call('ZREM', shares, limit) end
    end
    group_end = group_end or tonumber(call('ZRANGE', shares, '-1', '-1', 'WITHSCORES')[2])
    if group_end ~= stored_end then
      call('SET', lock, holder, 'PXAT', text(group_end))
      local kept = text(group_end - now + '$FENCE_RETENTION_MS')
      call('PEXPIRE', shares, kept)
      pcall('PEXPIRE', labels, kept)
      -- A waiting mutex sleeps until the lock key expires, which is now earlier.
      if stored_end and group_end < stored_end then needs_hint, led = true, nil end
    elseif new_owner then
      pcall('PEXPIRE', labels, text(group_end - now + '$FENCE_RETENTION_MS'))
    end
  end
  if new_owner then
    local left = is_group and group_end - now or math.max(0, call('PTTL', lock))
    call('SET', grant, last_fence .. new_owner, 'PX', text(left + retention))
  end
  for at = 1, #messages, 2 do publish(messages[at], messages[at + 1]) end
  if needs_hint and has_queue and holder then
    --#include hint_first.lua
    hint_first(math.max(1, first_lease_left()), led)
  end
end
--#file share/list_holders.lua unchanged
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
local token, me = ARGV[1], ARGV[2] ~= '-' and ARGV[2]

local holder = pcall('GET', lock)
local has_queue = call('EXISTS', queue) == 1
if holder == token and not (has_queue or me) then
  if ARGV[3] then pcall('PEXPIRE', grant, ARGV[3]) end
  return call('DEL', lock)
end
if type(holder) == 'table' then return holder end

local pause_left = nil
--#include clock.lua
if has_queue then
  --#include gate.lua
end
--#include group.lua
local was_ours = leave(token)
if me or not was_ours then
  -- This write also makes a replica refuse, instead of answering from stale data.
  local written = pcall('ZREM', seen, me or '')
  if type(written) == 'table' then return written end
  -- The waiter that leaves may be the one that watches the holders' leases.
  needs_hint = call('ZREM', queue, me or '') == 1
end
if has_queue and not pause_left then
  --#include admit.lua
  admit()
end
save()
if ARGV[3] and was_ours and not holder then pcall('PEXPIRE', grant, ARGV[3]) end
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
-- returns 1 it lasts for expiry at least, 0 not ours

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
local is_ours = holds(token)
if is_ours and not ARGV[4] then
  lengthen(token, expiry)
elseif is_ours then
  replace_lease(token, expiry)
end
if has_queue and not pause_left then
  --#include admit.lua
  admit()
end
save()
return is_ours and 1 or 0
--#file share/restore.lua unchanged
--#file share/share_only.lua unchanged
--#file take_over.lua
-- take_over.lua: the part of acquire.lua for a lock that is already the caller's, or is free while
-- there are waiters. Returns the fence, or sets `holder` to the waiter that gets the lock.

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
  -- The lock is already ours: a reply or a message was lost, or it was reserved for this polling
  -- waiter (`was_kept`). Only a reservation is shortened, since a lease may have been extended.
  local was_kept, before = me and call('ZREM', seen, me) == 1, call('PTTL', lock)
  if was_kept or before < tonumber(expiry) then call('PEXPIRE', lock, expiry) end
  local fence = granted()
  if was_kept and before > tonumber(expiry) then hint_first(expiry) end
  return fence
end

-- The lock is free without a hand-off (the holder died), so this request does the hand-off.
local deserted, flights
while not holder do
  local head = call('ZRANGE', queue, '0', '0', 'WITHSCORES')
  local waiter, ticket = head[1], head[2]
  --#include newest.lua
  if not waiter or waiter == me then
    local set = pcall('SET', lock, token, 'PX', expiry)
    if set.err then return set end
    if not waiter and has_queued then
      --#include hint_all.lua
    end
    -- The caller leaves the queue first, so that hint_first notifies other waiters instead.
    local fence = granted()
    hint_first(expiry)
    return fence
  end
  call('ZREM', queue, waiter)
  --#include hand_to.lua
  holder = handed
end
-- The hand-off may have emptied the queue, so acquire.lua must set the queue's expiry again.
has_queue = false
-- If this request arrived after a later one of the same token, the caller may be the new holder.
if holder == token then call('PEXPIRE', lock, expiry) end
hint_first(call('PTTL', lock))
if holder == token then return granted() end
--#file waiters.lua unchanged
