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
