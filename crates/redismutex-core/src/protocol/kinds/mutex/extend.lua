-- extend.lua: give the lease another length, from now on. Never makes a record that is gone.
--
-- KEYS    lock, queue, seen, grant (see keys.lua)
-- ARGV[1] token   owner token of the holder
-- ARGV[2] expiry  ms from now; replaces what is left, also where that is more
-- ARGV[3] kept    ms that the last fence is kept
-- returns 1 it lasts for expiry, 0 not ours

--#include keys.lua

local holder = pcall('GET', lock)
if type(holder) == 'table' then return holder end
-- A write, as in renew.lua.
local written = pcall('PEXPIRE', grant, ARGV[3])
if type(written) == 'table' then return written end
--#include role.lua
if holder ~= ARGV[1] then return 0 end
local before = call('PTTL', lock)
call('PEXPIRE', lock, ARGV[2])
if before >= 0 and before <= tonumber(ARGV[2]) then return 1 end

-- The lease ends earlier than the waiters know.
--#include waiters.lua
--#include hint_first.lua
hint_first(ARGV[2])
return 1
