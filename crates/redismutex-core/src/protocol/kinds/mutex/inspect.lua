-- inspect.lua: read the holder and the waiters. Changes nothing.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), last (see once_begin.lua), and, if the server
--         may have forgotten grants, era (see era.lua)
-- ARGV[1] most  how many waiters to list; unless it is 0, up to 100 holders of a group are listed
-- ARGV[2] caller  the token of an acquisition that has found the lock busy. If present, only its
--                 own entry among those waiters is listed, and only the holders that its error
--                 needs
-- returns {server time us, token or nil, left ms, grant or nil, number of waiters,
--          {waiter, ticket, waiter, ticket, ...}, last run or nil, era record or nil,
--          the holders of a group (see list_holders.lua) or nil, when the failover pause ends for
--          this lock in us}; the last is absent unless the key opens early

--#include clock.lua
local now_us, failure = read_clock()
if failure then return failure end
local last, holder, holders = tonumber(ARGV[1]) - 1, redis.call('GET', KEYS[1]), false
if holder and string.sub(holder, 1, 7) == '~group:' then
  --#include list_holders.lua
  holders = list_holders(last >= 0 and 100 or 0, now_us, ARGV[2])
end
local waiters = last >= 0
  and redis.call('ZRANGE', KEYS[2], '0', string.format('%.0f', last), 'WITHSCORES') or {}
if ARGV[2] then
  local own, caller = {}, ARGV[2]
  for at = 1, #waiters, 2 do
    if string.find(waiters[at], caller, 1, true) then
      local _, _, length, _, _, rest = string.match(waiters[at], '$QUEUE_ENTRY(.*)')
      if rest and string.sub(rest, 1, tonumber(length)) == caller then
        own = { waiters[at], waiters[at + 1] }
      end
    end
  end
  waiters = own
end
local era, pause_ends_us = KEYS[6] and redis.call('GET', KEYS[6]) or false, nil
if era then
  --#include era_record.lua
  --#include pause_end.lua
  local record = parse_era(era)
  local is_paused = record and record.state == BEGUN and now_us < record.over
  local end_us = is_paused and pause_end_us(KEYS[6], record, KEYS[1])
  if end_us and end_us < tonumber(record.over) then pause_ends_us = end_us end
end
return {
  tonumber(now_us),
  holder,
  redis.call('PTTL', KEYS[1]),
  redis.call('GET', KEYS[4]),
  redis.call('ZCARD', KEYS[2]),
  waiters,
  redis.call('GET', KEYS[5]),
  era,
  holders,
  pause_ends_us,
}
