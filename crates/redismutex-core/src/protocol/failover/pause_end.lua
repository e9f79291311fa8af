-- pause_end.lua: when a failover pause ends for one key.

--#include leases.lua

-- The lease that each family may have without a declaration.
local UNDECLARED_MS = '$UNDECLARED_MS'
-- A holder cannot return to a server that loads its data, so a pause outlasts the load by this
-- much.
local RETURN_AFTER_LOAD_MS = 2000

-- The field of a key's family, which is its parts between colons that have no digit. Family::of in
-- declaration.rs gives the same.
local function family_of(lock_key)
  local family = ''
  for part in string.gmatch(lock_key, '[^:]+') do
    if not string.find(part, '%d') then family = family .. part .. ':' end
  end
  return string.format('%d', tonumber(string.sub(redis.sha1hex(family), 1, 3), 16) % 1024)
end

-- When the lost leases of a family have ended, in us. Its `bound_s` and `loaded` may be nil.
local function opening_us(stopped, loaded, bound_s)
  local bound_ms = math.max(UNDECLARED_MS, (bound_s or 0) * 1000)
  return math.max(stopped + (bound_ms + 1) * 1000, (loaded or 0) + RETURN_AFTER_LOAD_MS * 1000)
end

-- When the pause in the era `record` ends for `lock_key`, in us.
local function pause_end_us(era_key, record, lock_key)
  local leases, over = leases_beside(era_key), tonumber(record.over)
  local opens_early = leases and read_field(leases, 'pause') == record.history .. ' ' .. record.since
  local stopped = opens_early and read_number(leases, 'stopped')
  if not stopped then return over end
  return math.min(over, opening_us(stopped, read_number(leases, 'loaded'), read_number(leases, family_of(lock_key))))
end
