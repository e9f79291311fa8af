-- withheld.lua: answers an acquire at a server that is too young to grant. It tells a held lock and
-- a stored result from a free lock, as acquire.lua does in a pause, but changes nothing. A waiter
-- must not queue, because a release would hand it the lock.
--
-- KEYS[1] lock
-- KEYS[2] result  only for a single flight (see flight/store.lua)
-- ARGV[1] token   owner token of this acquisition
-- ARGV[2] poll    ms after which a waiter is to ask again at the latest
-- ARGV[3] giver   for an adoption, the current owner token of the lock
-- returns {server time us, left ms, 0, 1}  busy, and no release will wake the caller
--         {0, result}                      the stored result
--         nil                              acquire.lua or adopt.lua would grant the lock

--#include role.lua
--#include clock.lua
local token, poll, giver = ARGV[1], tonumber(ARGV[2]), ARGV[3]

local _, refusal = read_replication()
if refusal then return refusal end
local now_us, failure = read_clock()
if failure then return failure end

if KEYS[2] then
  local extra, result = string.match(redis.call('GET', KEYS[2]) or '', '^%d+ (%d+) (.*)$')
  if extra and (extra == '0' or redis.call('PTTL', KEYS[2]) > tonumber(extra)) then return { 0, result } end
end

local holder = redis.call('GET', KEYS[1])
local is_available = not holder
if giver then is_available = holder == giver end
if is_available or holder == token then return false end
local left = redis.call('PTTL', KEYS[1])
return { now_us, left >= 0 and math.min(left, poll) or poll, 0, 1 }
