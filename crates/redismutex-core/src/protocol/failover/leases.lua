-- leases.lua: the format of the hash `leases`, from which a key learns when its pause ends.
--
--   0 to 1023  one field for each family of keys: "<bound in s> <time of its last raise in us>"
--   greatest   the greatest bound: "<bound in s> <client that declared it>"
--   born       from when the hash has every declaration, in us
--   pause      "<history> <since>" of the failover pause in which keys open early
--   stopped    when the last reply of the former server has counted, in us
--   loaded     when the server has last answered LOADING, in us
--
-- A reader ignores other fields, and further words in a field. Only declare.lua has the hash in
-- KEYS. Where another script may not read it, every key waits for the whole pause.

-- The hash that belongs to an era record. The other slots of a cluster have none.
local function leases_beside(era_key) return era_key == 'redismutex:{0}:era' and 'redismutex:{0}:leases' end

local function read_field(leases, name)
  local text = redis.pcall('HGET', leases, name)
  return type(text) == 'string' and text or ''
end

local function read_number(leases, name) return tonumber(string.match(read_field(leases, name), '^%d+') or '') end
