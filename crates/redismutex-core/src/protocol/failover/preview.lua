-- preview.lua: replies as check_era.lua would, and changes nothing. It has the same KEYS and ARGV.

local READS = { GET = true, HGET = true, INFO = true, TIME = true }
local function only_reads(run)
  return function(command, ...) if READS[command] then return run(command, ...) end end
end
-- Hides the server's `redis` from the code below.
local redis = { call = only_reads(redis.call), pcall = only_reads(redis.pcall), error_reply = redis.error_reply }
--#script check_era.lua
