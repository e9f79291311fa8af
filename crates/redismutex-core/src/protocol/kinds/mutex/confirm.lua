-- confirm.lua: whether a mutex or a share is still ours. Its lease stays as it is, because another
-- client may have shortened it.
--
-- KEYS[1] lock, KEYS[2] grant (see keys.lua), KEYS[3] shares (see share/group.lua)
-- ARGV[1] token       owner token of the holder
-- ARGV[2] record_ttl  ms for which a grant record without an expiry is kept
-- returns 1 it is ours, 0 not ours

--#include role.lua
--#include touch.lua

local current = try('GET', KEYS[1])
if type(current) == 'table' then return current end
local failure = touch_record(KEYS[2], ARGV[2], false) or select(2, read_replication())
if failure then return failure end
local is_in_group = current and string.find(current, '^~group:') and call('ZSCORE', KEYS[3], ARGV[1])
return (current == ARGV[1] or is_in_group) and 1 or 0
