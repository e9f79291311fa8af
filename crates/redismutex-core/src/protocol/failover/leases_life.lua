-- leases_life.lua: creates and renews the hash of leases.lua, or keeps it from opening keys.

--#include leases.lua

-- 400 days, as for the era record.
local LEASES_KEPT_MS = '34560000000'
-- Two days, because each client calls check_era.lua at least once a day.
local WHOLE_PAUSES_FOR_US = 172800000000

-- Returns the field `born`.
local function keep_leases(leases, now_us)
  local born = read_number(leases, 'born')
  if not born then redis.pcall('HSET', leases, 'born', now_us) end
  redis.pcall('PEXPIRE', leases, LEASES_KEPT_MS)
  return born or tonumber(now_us)
end

-- For a client that relies on the whole pause: no other client may open a key early.
local function require_whole_pauses(leases, now_us)
  redis.pcall('HDEL', leases, 'pause')
  redis.pcall('HSET', leases, 'born', string.format('%.0f', now_us + WHOLE_PAUSES_FOR_US))
  redis.pcall('PEXPIRE', leases, LEASES_KEPT_MS)
end
