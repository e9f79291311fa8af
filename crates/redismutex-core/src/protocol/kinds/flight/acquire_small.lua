-- flight/acquire_small.lua: runs flight/acquire.lua, unless a large result is stored. A client may
-- have many of these calls in flight, because their replies are short.
--
-- KEYS and ARGV[1] to ARGV[8] as in that script
-- returns {0}  a large result is stored, and nothing was done
--         otherwise what that script returns

local found = redis.pcall('GET', KEYS[#KEYS])
if type(found) == 'string' and #found > tonumber('$SMALL_RESULT_BYTES') then return { 0 } end
--#script flight/acquire.lua
