--#file acquire.lua
-- acquire.lua: take the lock, or wait for it in the queue. Idempotent by owner token.
--
-- KEYS    lock, queue, seen, grant (see common.lua)
-- ARGV[1] token   owner token of this acquisition
-- ARGV[2] expiry  ms that the lease lasts
-- ARGV[3] owner   what follows the fence in the grant record: " <length of token> <token><label>"
-- ARGV[4] kept    ms that the last fence is kept
-- ARGV[5] waiter  this acquisition's entry in the queue; absent: do not queue
-- ARGV[6] window  ms for which a waiter that polls counts as alive; 0: it is reached by push
-- ARGV[7] again   1: it has queued before, and wants to know its place and more about the holder
-- returns fence                                          granted: the lease lasts for expiry
--         -server time us                                busy
--         {server time us, left ms, rank, foreign}       busy, asked again; left is -1 where the record has no expiry,
--                                                        foreign is 1 where no script granted it and so the first
--                                                        few have to poll
--
-- What is wanted most often stands first and says little: to a server, the words of an answer cost as much as commands.

local lock, queue, seen, grant = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local token, me = ARGV[1], ARGV[5]
local call, pcall = redis.call, redis.pcall

-- A free lock for which nobody waits, nor is known to have waited.
local no_queue = ARGV[7] ~= '1' and call('EXISTS', queue) == 0
if no_queue then
  local set = pcall('SET', lock, token, 'NX', 'PX', ARGV[2])
  if set then
    if set.err then return set end
    local time = call('TIME')
    local fence = time[1] .. string.sub('00000' .. time[2], -6)
    local last = call('SET', grant, fence .. ARGV[3], 'PX', ARGV[4], 'GET')
    -- As text: both begin with sixteen digits, and the record goes on after them.
    if not last or last < fence then return fence end
    fence = string.format('%.0f', string.match(last, '^%d+') + 1)
    call('SET', grant, fence .. ARGV[3], 'PX', ARGV[4])
    return fence
  end
end

-- Longer than any live waiter goes without asking.
local QUEUE_KEPT_MS = '120000'

-- One that has been told of its place finds nobody in the queue: the server lost its data. Whoever else waited does not
-- know of it, and nobody knows who that is: everybody who waits for this lock is told to ask.
local function tell_all()
  for _, channel in ipairs(pcall('PUBSUB', 'CHANNELS', 'redismutex:*')) do
    pcall('PUBLISH', channel, '0 0 0 0 0 ' .. lock)
  end
end

local function busy(holder)
  local time = call('TIME')
  local now = time[1] .. string.sub('00000' .. time[2], -6)
  if not me then return '-' .. now end
  local added = pcall('ZADD', queue, 'NX', now, me)
  if type(added) == 'table' then return added end
  if ARGV[6] ~= '0' then
    call('ZADD', seen, time[1] * 1000 + math.floor(time[2] / 1000) + ARGV[6], me)
    call('PEXPIRE', seen, QUEUE_KEPT_MS)
  end
  if no_queue or ARGV[7] == '1' then call('PEXPIRE', queue, QUEUE_KEPT_MS) end
  if ARGV[7] ~= '1' then return '-' .. now end
  local rank, foreign = call('ZRANK', queue, me), 0
  if added == 1 and rank == 0 then tell_all() end
  if rank <= 2 then
    local last = call('GET', grant)
    local start = last and string.match(last, '^%d+ %d+ ()')
    if not start or string.sub(last, start, start + #holder - 1) ~= holder then foreign = 1 end
  end
  return { now, call('PTTL', lock), rank, foreign }
end

local holder = pcall('GET', lock)
if type(holder) == 'table' then return holder end
if holder and holder ~= token then return busy(holder) end
--#file acquire_queued.lua

-- The rest of acquire.lua: the lock is ours already, or free while others wait.

local function granted()
  if me then
    call('ZREM', queue, me)
    call('ZREM', seen, me)
  end
  return next_fence(ARGV[3], ARGV[4])
end

if holder then
  -- A reply or a push was lost on its way, or the lock was kept for us. This may also be a request that comes
  -- late, after the lease was extended.
  if call('PTTL', lock) < tonumber(ARGV[2]) then call('PEXPIRE', lock, ARGV[2]) end
  return granted()
end

-- The holder died: whoever asks first runs the hand-off for everybody.
while true do
  local head = call('ZRANGE', queue, 0, 0)[1]
  if not head or head == me then
    local set = pcall('SET', lock, token, 'PX', ARGV[2])
    if set.err then return set end
    if not head and ARGV[7] == '1' then tell_all() end
    -- Out of the queue first: of the two that are told, neither is to be the caller.
    local fence = granted()
    tell_first(ARGV[2])
    return fence
  end
  call('ZREM', queue, head)
  holder = hand_to(head)
  if holder then
    -- It may have been the last one.
    no_queue = true
    tell_first(call('PTTL', lock))
    return busy(holder)
  end
end
--#file common.lua
-- common.lua: what the scripts share that may give the lock to somebody who waits.
--
-- KEYS[1] lock    the lock record: a plain string, the owner token of the holder
-- KEYS[2] queue   sorted set: waiter -> ticket (server time in us at first arrival)
-- KEYS[3] seen    sorted set: waiter that polls -> server time in ms until which it counts as alive
-- KEYS[4] grant   string: the last grant, "<fence> <length of token> <token><label>"
--
-- A waiter is "<expiry ms> <ms that its fence is kept> <length of token> <channel> <id> <token><label>"; a channel of "-"
-- marks one that polls. A push message is "<id> <time us> <fence> <expiry ms> <length of token> <token><lock>".

-- With a time and a fence of 0 it is no grant but a hint: you are among the first now, and the expiry is what is left
-- of the lease. Who does not know of hints takes it for a grant that was over long ago. With an id of 0 and no token it is
-- for all who wait for the lock.

-- One who waited for longer has looked at its place once, and relies on what it saw then.
local SLOW_US = 250000
-- How far down the queue to look for somebody else's waiters.
local WATCHED = 9

local time = call('TIME')
-- Sixteen digits of text: a Lua number would lose them on its way into a string.
local now_us = time[1] .. string.sub('00000' .. time[2], -6)

-- Notes a grant and returns its fence: the server's time, or one more than the last where that is greater.
local function next_fence(owner, kept)
  local fence = now_us
  local last = call('SET', grant, fence .. owner, 'PX', kept, 'GET')
  if last and last >= fence then
    fence = string.format('%.0f', string.match(last, '^%d+') + 1)
    call('SET', grant, fence .. owner, 'PX', kept)
  end
  return fence
end

-- Gives the lock to a waiter that was just taken out of the queue, and returns its token; nil where it is dead.
-- A script that has written is not refused a SET for want of memory, so a hand-off cannot stop half way.
local function hand_to(waiter)
  local expiry, kept, length, channel, id, start = string.match(waiter, '^(%d+) (%d+) (%d+) (%S+) (%d+) ()')
  if not expiry then return nil end
  local token = string.sub(waiter, start, start + length - 1)
  if channel == '-' then
    -- Nobody hears a message: keep the lock for it as long as it counts as alive; its next poll takes it.
    local alive_until = call('ZSCORE', seen, waiter) or 0
    local left = alive_until - time[1] * 1000 - math.floor(time[2] / 1000)
    call('ZREM', seen, waiter)
    if left <= 0 then return nil end
    -- It counts as alive by a clock that may have been set back since.
    left = math.min(left, tonumber(expiry))
    call('SET', lock, token, 'PX', left)
    return token
  end
  call('SET', lock, token, 'PX', expiry)
  local owner = ' ' .. length .. ' ' .. string.sub(waiter, start)
  local fence = next_fence(owner, kept)
  local message = id .. ' ' .. now_us .. ' ' .. fence .. ' ' .. expiry .. ' ' .. length .. ' ' .. token .. lock
  local heard = pcall('PUBLISH', channel, message)
  -- Nobody on the channel: its process is gone. Not allowed to know: it finds the lock its own when it looks.
  if heard == 0 then return nil end
  -- Whoever listens to patterns of channels hears it too, and is not the waiter.
  if pcall('PUBSUB', 'NUMPAT') == 0 then return token end
  return pcall('PUBSUB', 'NUMSUB', channel)[2] ~= 0 and token or nil
end

-- A waiter sleeps by the place that it had when it last asked; hand-offs bring it forward unawares. Tells the
-- first waiters of two processes, which may die together with all of theirs, how long the lease lasts.
local function tell_first(left)
  local told, count = {}, 0
  for _, waiter in ipairs(call('ZRANGE', queue, 0, WATCHED)) do
    local length, channel, id, start = string.match(waiter, '^%d+ %d+ (%d+) (%S+) (%d+) ()')
    if channel and not told[channel] then
      told[channel], count = true, count + 1
      local token = string.sub(waiter, start, start + length - 1)
      local message = id .. ' 0 0 ' .. left .. ' ' .. length .. ' ' .. token .. lock
      if channel ~= '-' then pcall('PUBLISH', channel, message) end
      if count == 2 then return end
    end
  end
end
--#file release.lua
-- release.lua: give the lock back, or give up waiting for it. Hands the lock to the next live waiter in the same step.
--
-- KEYS    lock, queue, seen, grant (see common.lua)
-- ARGV[1] token   owner token of this acquisition
-- ARGV[2] waiter  this acquisition's entry in the queue, to be taken out; absent: it never queued
-- returns 1 it was ours and is released, 0 it was not ours (and nothing but the queue entry was touched)

local lock, queue, seen, grant = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local call, pcall = redis.call, redis.pcall

local first_left = false
if ARGV[2] then
  first_left = call('ZRANK', queue, ARGV[2]) == 0
  call('ZREM', queue, ARGV[2])
  call('ZREM', seen, ARGV[2])
end
local head = {}
local holder = pcall('GET', lock)
if holder == ARGV[1] then
  head = pcall('ZPOPMIN', queue)
  -- Nothing of ours stands under the queue's name: the lock is released all the same.
  if head.err or not head[1] then return call('DEL', lock) end
elseif not first_left then
  return type(holder) == 'table' and holder or 0
end

--#file release_queued.lua

-- The rest of release.lua: somebody waits, or did until now.

if not head[1] then
  -- The first in the queue gave up: the next one has to know that it is on watch now.
  tell_first(0)
  return type(holder) == 'table' and holder or 0
end
while head[1] do
  if hand_to(head[1]) then
    -- Those behind one who waited for long sleep long.
    if now_us - head[2] > SLOW_US then tell_first(call('PTTL', lock)) end
    return 1
  end
  head = call('ZPOPMIN', queue)
end
call('DEL', lock)
return 1
