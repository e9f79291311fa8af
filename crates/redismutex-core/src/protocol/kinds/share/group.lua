-- group.lua: the holders of a shared lock.
--
-- A share's owner token is "~share:<weight>:<limit>:<unique>". A share may join if the weights of
-- all holders, with its own, stay within the least of their limits. So the holders need not agree
-- on a limit, and none ever has more company than it has allowed.
--
-- A sole share is stored like a mutex. From the second share on, the lock key holds
-- "~group:<time>" and expires with the longest lease, so a mutex sees one holder. The shares are in
-- the last two KEYS:
--   shares  sorted set: token -> server time in ms at which its lease ends, and for each distinct
--           limit: limit -> the sum of those holders' weights, negated. It counts only while the
--           lock key names a group
--   labels  hash: token -> "<fence> <label>", for holders with a label
--
-- A script works in three steps, so that it writes the lock key and the grant record only once:
--   1. `load_group` reads the sums, and drops the shares whose leases have ended.
--   2. `give`, `leave`, `lengthen` and `replace_lease` change single shares, and note in the group
--      what else has to change.
--   3. `save` makes those changes, and then tells the waiters. No script may return without it.
--
-- The group is a table. These fields say how the lock stands:
--   now_us, now     the server's time, as text in us and as a number in ms
--   holder          the value of the lock key; false if the lock is free
--   is_group        whether `holder` names a group
--   weights         limit -> the sum of the weights of the shares with that limit
--   ends            when the longest lease ends; nil if `save` has to read that from `shares`
-- These say what is stored, so that `save` writes only what differs:
--   stored_weights  `weights` as `shares` has them
--   stored_end      when the lock key expires; nil if `save` has to write the key in any case
-- These describe the grant record:
--   retention       the ms by which the record outlives the longest lease
--   fence           the fence of this script's last grant; nil before its first
--   new_owner       the rest of a new record; nil if the record stays
--   covered_end     the end of the lease for which a renewal has kept it; nil without a renewal
-- These are for the waiters:
--   messages        the arguments of each `publish` of a grant
--   needs_hint      whether the first waiters may sleep past the end of a lease
--   former_first    the argument of `hint_first`; nil if both of the first waiters need the hint

--#include clock.lua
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
  group.holder, group.is_group, group.stored_weights = false, false, {}
end

-- The ms from `group.now` until the lock key expires, or a negative reply of PTTL. Before Redis
-- 7.2, the clock runs on during a script, so PTTL alone is too short after a stall of the server.
local function lock_left(group)
  local left = call('PTTL', lock)
  return left < 0 and left or left + string.sub(read_clock(), 1, -4) - group.now
end

-- Reads the holders, and drops the expired ones. `holder` is the value of the lock key.
local function load_group(holder, now_us)
  local now_ms = string.sub(now_us, 1, -4)
  local group = { holder = holder, is_group = false, now_us = now_us, now = tonumber(now_ms), weights = {},
    stored_weights = {}, retention = '$FENCE_RETENTION_MS', messages = {}, needs_hint = false }
  -- A group whose `shares` is missing (evicted) is no group here. Its lock key then counts as an
  -- exclusive holder, so it admits nobody until it expires.
  local highest = holder and string.sub(holder, 1, #GROUP) == GROUP
    and tonumber(call('ZRANGE', shares, '-1', '-1', 'WITHSCORES')[2] or '')
  if not highest then return group end
  group.is_group, group.ends, group.stored_end = true, highest, highest
  -- Scores can be too low after a slot has moved: share_only.lua has lengthened the lock key alone
  -- and marked it with "!", or this server's clock is ahead. Only the key's TTL is right then.
  local key_end = group.now + call('PTTL', lock)
  local is_marked = string.sub(holder, -1) == '!'
  if is_marked or math.abs(key_end - highest) > 1 then key_end = group.now + lock_left(group) end
  local outlives_scores = key_end > highest + 1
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
  return group.holder == token or (group.is_group and call('ZSCORE', shares, token) and true)
end

-- Whether `token` may join the holders: all weights together must stay within every limit.
local function fits(group, token)
  if not group.holder then return true end
  local weight, limit = string.match(token, SHARE)
  if not weight then return false end
  local used, least = tonumber(weight), tonumber(limit)
  if not group.is_group then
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
  if group.is_group then
    local ends = group.now + lease + 1
    if call('ZADD', shares, 'GT', text(ends), token) == 1 then count(group, token, 1) end
    group.ends = group.ends and math.max(group.ends, ends)
  elseif call('PTTL', lock) < tonumber(lease) then
    call('PEXPIRE', lock, lease)
  end
end

-- Makes the lease of the holder `token` end in `lease` ms, even if that shortens it.
local function replace_lease(group, token, lease)
  if group.is_group then
    call('ZADD', shares, text(group.now + lease + 1), token)
  else
    call('PEXPIRE', lock, lease)
  end
  group.ends, group.needs_hint, group.former_first = nil, true, nil
end

local function set_label(token, fence, label)
  if label ~= '' then try('HSET', labels, token, fence .. ' ' .. label) end
end

-- Turns a free lock or a sole share into a group.
local function open_group(group)
  -- An earlier group's keys remain if its lock key has expired, or was released by force.
  call('DEL', shares, labels)
  local first, left = group.holder, lock_left(group)
  group.holder, group.is_group, group.ends, group.stored_end = GROUP .. group.now_us, true, 0, nil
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
  group.new_owner = ' ' .. #group.holder .. ' ' .. group.holder .. (group.is_group and GROUP_LABEL or label)
end

-- Keeps the grant record for `record_ttl` ms, for a holder that renews `lease` ms. `save` keeps it
-- for longer if another holder has a longer lease.
local function keep_record(group, record_ttl, lease)
  if call('PEXPIRE', grant, record_ttl) == 0 then
    -- A renewal must write, because WAIT covers only the writes of its own connection.
    local key = group.is_group and shares or lock
    local left = call('PTTL', key)
    if left > 0 then call('PEXPIRE', key, text(left)) end
  end
  group.covered_end, group.retention = group.now + lease + 1, record_ttl - lease
end

-- Grants `lease` ms to `token`, which holds the lock already or fits. Returns the fence.
local function give(group, token, label, lease)
  if not group.holder then
    call('SET', lock, token, 'PX', lease)
    group.holder = token
  else
    if group.holder ~= token and not group.is_group then open_group(group) end
    lengthen(group, token, lease)
  end
  -- Fences stay text, because formatting a number costs almost as much as a command.
  local last = group.fence or last_fence()
  record(group, last < group.now_us and group.now_us or text(last + 1), label)
  if group.is_group then set_label(token, group.fence, label) end
  return group.fence
end

-- Removes `token` from the holders. Returns whether it was one.
local function leave(group, token)
  if group.holder == token then
    group.holder = false
    return call('DEL', lock) == 1
  end
  if not group.is_group or call('ZREM', shares, token) == 0 then return false end
  try('HDEL', labels, token)
  count(group, token, -1)
  group.ends = nil
  close_if_empty(group)
  return true
end

-- The ms until the first lease ends, which is when a permit may become free without a release.
local function first_lease_left(group)
  local first = group.is_group
    and call('ZRANGE', shares, '0', '+inf', 'BYSCORE', 'LIMIT', '0', '1', 'WITHSCORES')[2]
  return first and math.max(1, first - group.now) or call('PTTL', lock)
end

-- Stores the changes. Grants are published last, so that a refused command leaves none unrecorded.
local function save(group, queue_exists)
  local group_end, stored_end = group.ends, group.stored_end
  if group.is_group then
    for limit, sum in pairs(group.weights) do
      if group.stored_weights[limit] ~= sum then call('ZADD', shares, text(-sum), limit) end
    end
    for limit in pairs(group.stored_weights) do
      if not group.weights[limit] then call('ZREM', shares, limit) end
    end
    group_end = group_end or tonumber(call('ZRANGE', shares, '-1', '-1', 'WITHSCORES')[2])
    if group_end ~= stored_end then
      call('SET', lock, group.holder, 'PXAT', text(group_end))
      -- The margin is a constant, because `fence_retention` may be only seconds. While a slot
      -- moves, share_only.lua renews the lock key alone, and `shares` and `labels` must outlast the
      -- move.
      local group_ttl = text(group_end - group.now + '$FENCE_RETENTION_MS')
      call('PEXPIRE', shares, group_ttl)
      try('PEXPIRE', labels, group_ttl)
      -- A waiting mutex sleeps until the lock key expires, which is now earlier.
      if stored_end and group_end < stored_end then group.needs_hint, group.former_first = true, nil end
    elseif group.new_owner then
      try('PEXPIRE', labels, text(group_end - group.now + '$FENCE_RETENTION_MS'))
    end
  end
  if group.new_owner then
    local left = group.is_group and group_end - group.now or math.max(0, call('PTTL', lock))
    call('SET', grant, group.fence .. group.new_owner, 'PX', text(left + group.retention))
  elseif group.is_group and group.covered_end and group.covered_end < group_end then
    call('PEXPIRE', grant, text(group_end - group.now + group.retention))
  end
  for _, message in ipairs(group.messages) do publish((table.unpack or unpack)(message)) end
  if group.needs_hint and queue_exists and group.holder then
    --#include watchers.lua
    hint_first(math.max(1, first_lease_left(group)), group.former_first)
  end
end
