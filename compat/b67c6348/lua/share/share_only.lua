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
