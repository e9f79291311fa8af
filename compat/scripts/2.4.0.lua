--#file amend.lua unchanged
--#file check_era.lua unchanged
--#file decide.lua
-- decide.lua: the failover decision, without I/O. The numbers are the rows of the table in
-- docs/project/protocol.md. The result is a pause, with a `cause` if lineage.lua cannot know it.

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
--#file era.lua unchanged
--#file facts.lua unchanged
--#file gate.lua unchanged
--#file inherit.lua unchanged
--#file lineage.lua unchanged
--#file marks.lua
-- marks.lua: keeps a client with a lower `acknowledged_by` from ending another client's pause too
-- soon. No I/O. The numbers are the rows of the table in docs/project/protocol.md.
--
-- The mark "!<since>=<replicas>;" names the `acknowledged_by` of the client that chose the start of
-- a pause. The pause is early for a caller that needs more replicas, because those may have gone on
-- acknowledging leases at the previous primary.

--#include records.lua
--#include inherit.lua

local MAX_MARKS = 8

-- A pause without a mark is early for nobody, so that an operator's `pause --end` holds.
local function mark_of(marks, since, default)
  return tonumber(string.match(marks, '!' .. since .. '=(%d+);') or default or math.huge)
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
--#file no_gate.lua unchanged
--#file preview.lua unchanged
--#file prove.lua
-- prove.lua: ends the failover pause, after the client has checked at the previous primary that
-- this server has all its writes.
--
-- KEYS[1] era      the server's era record (see era.lua and records.lua)
-- ARGV[1] history  the replication id that was checked
-- ARGV[2] run      the run_id of the previous primary
-- ARGV[3] found    how many replicas have both replication ids, including the previous primary
-- ARGV[4] replicas the client's `acknowledged_by`
-- returns 1 the pause is ended, 0 the records no longer wait for this proof, -1 too few replicas

--#include role.lua
--#include clock.lua
--#include records.lua
--#include marks.lua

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

-- The replicas that were not found may have acknowledged leases of another primary in between. The
-- proof ends the pause for all clients, so it must satisfy those that left the marks too.
local marks = lineage.ancestors or ''
local marked = math.max(mark_of(marks, record.since, 0), mark_of(marks, lineage.former_since, 0))
if tonumber(ARGV[3]) < math.max(tonumber(ARGV[4]), marked) then return -1 end

lineage.former_run, lineage.lifted = nil, record.since
local former = { since = lineage.former_since, state = lineage.former_state }
write_era(key, history, carried_over(former, record.longest, now_us), record.longest, KEPT_MS)
write_lineage(key, lineage)
return 1
--#file records.lua unchanged
--#file restore.lua unchanged
--#file stale_entries.lua unchanged
--#file flight/acquire.lua unchanged
--#file flight/invalidate.lua unchanged
--#file flight/newest.lua unchanged
--#file flight/store.lua unchanged
--#file acquire.lua unchanged
--#file acquire_batch.lua unchanged
--#file adopt.lua unchanged
--#file extend.lua
-- extend.lua: replace the length of the lease. Never recreates an expired lock.
--
-- KEYS    lock, queue, seen, grant (see keys.lua)
-- ARGV[1] token   owner token of the holder
-- ARGV[2] expiry  ms from now; replaces the remaining time, even if that is longer
-- ARGV[3] kept    ms for which the grant record is kept
-- ARGV[4] seen_end  optional: the condition for shortening the lease (see stale_cut.lua)
-- ARGV[5] fence   of a quorum's holder (see raise_fence.lua); `seen_end` may then be empty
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
local lease_end = unseen_end(ARGV[4] ~= '' and ARGV[4], before, ARGV[2])
if lease_end then return lease_end end
local carried = ARGV[5]
if carried then
  --#include raise_fence.lua
  raise_fence(grant, carried)
end
call('PEXPIRE', lock, ARGV[2])
if before >= 0 and before <= tonumber(ARGV[2]) then return 1 end

--#include watchers.lua
-- The lease now ends earlier than the waiters expect.
hint_first(ARGV[2])
return 1
--#file hand_to.lua unchanged
--#file holders.lua unchanged
--#file inspect.lua unchanged
--#file lock_only.lua unchanged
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
-- ARGV[5] fence   of a quorum's holder (see raise_fence.lua); `kept` and `first` may then be empty
-- returns 1 it was ours and is released, 0 it was not ours (only the queue entry was removed)

--#include keys.lua
local me, kept = ARGV[2] ~= '-' and ARGV[2], ARGV[3] ~= '' and ARGV[3]

local holder = try('GET', lock)
local is_ours = holder == ARGV[1]
if is_ours and ARGV[5] then
  --#include raise_fence.lua
  raise_fence(grant, ARGV[5])
end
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
  if ARGV[4] and ARGV[4] ~= '' then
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
-- ARGV[4] fences  only on a quorum: n arguments, each as in release.lua
-- returns {1, position, reply, position, reply, ...}  each listed position (from 1) has its own
--         reply of release.lua, or nil if that failed; all other locks are released

--#include calls.lua
--#include holders.lua
local keys, sub, unpack = KEYS, string.sub, table.unpack or unpack
local tokens, length, kept = ARGV[1], tonumber(ARGV[2]), ARGV[3] ~= '' and ARGV[3]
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
    if ARGV[4] then
      --#include raise_fence.lua
      raise_fence(sub(keys[count + at], 1, -#'queue' - 1) .. 'grant', ARGV[3 + at])
    end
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
    { sub(tokens, (at - 1) * length + 1, at * length), '-', kept, '', ARGV[3 + at] })
  replies[#replies + 1] = at
  replies[#replies + 1] = has_run and type(reply) == 'number' and reply
end
return replies
--#file renew.lua unchanged
--#file renew_batch.lua unchanged
--#file take_over.lua unchanged
--#file once_begin.lua unchanged
--#file once_end.lua unchanged
--#file share/acquire.lua unchanged
--#file share/admit.lua unchanged
--#file share/adopt.lua unchanged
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
--   retention                the ms by which the grant record outlives the longest lease
--   covered_end              after a renewal, the end of the lease that the record was kept for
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

-- Keeps the grant record for `kept` ms, for a holder that renews `lease` ms. `save` keeps it for
-- longer if another holder has a longer lease.
local function keep_record(group, kept, lease)
  call('PEXPIRE', grant, kept)
  group.covered_end, group.retention = group.now + lease + 1, kept - lease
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
  elseif group.is_open and group.covered_end and group.covered_end < group_end then
    call('PEXPIRE', grant, text(group_end - group.now + group.retention))
  end
  for _, message in ipairs(group.messages) do publish((table.unpack or unpack)(message)) end
  if group.needs_hint and queue_exists and group.holder then
    --#include watchers.lua
    hint_first(math.max(1, first_lease_left(group)), group.led)
  end
end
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
if is_ours then keep_record(group, kept, expiry) end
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
    keep_record(group, kept, expiry)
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
--#file share/share_only.lua unchanged
--#file calls.lua unchanged
--#file channel_of.lua unchanged
--#file clock.lua unchanged
--#file enqueue.lua unchanged
--#file fence.lua unchanged
--#file hint_all.lua unchanged
--#file keep_waiting.lua unchanged
--#file keys.lua unchanged
--#file last_grant.lua unchanged
--#file listener.lua unchanged
--#file live_waiter.lua unchanged
--#file overdue.lua unchanged
--#file place.lua unchanged
--#file publish.lua unchanged
--#file raise_fence.lua
-- raise_fence.lua: tells a server of a quorum the holder's fence, which may come from the faster
-- clock of another server. The next grant's fence is then greater, whichever majority makes it.

--#include calls.lua

-- Raises the number in the grant record at `key` to `fence`, and keeps its owner and its TTL.
-- Creates no record, and ignores errors, because the release must go on.
local function raise_fence(key, fence)
  local record = try('GET', key)
  local recorded = type(record) == 'string' and string.match(record, '$GRANT_RECORD')
  if not recorded or tonumber(recorded) >= tonumber(fence) then return end
  -- KEEPTTL would leave a record without a TTL if it expired in between.
  local ttl = try('PTTL', key)
  if type(ttl) ~= 'number' or ttl <= 0 then return end
  ttl = string.format('%.0f', ttl)
  -- A server at maxmemory accepts SET only after another write of the script.
  try('PEXPIRE', key, ttl)
  try('SET', key, fence .. string.sub(record, #recorded + 1), 'PX', ttl)
end
--#file requeue.lua unchanged
--#file role.lua unchanged
--#file stale_cut.lua unchanged
--#file touch.lua unchanged
--#file watchers.lua unchanged
