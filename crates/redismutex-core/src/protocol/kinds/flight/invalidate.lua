-- flight/invalidate.lua: delete the stored result, and keep a running computation from storing one.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then result (see store.lua)
-- ARGV[1] record_ttl  ms for which a running computation is remembered
-- returns 1

--#include keys.lua
--#include role.lua
local _, refusal = read_replication()
if refusal then return refusal end
local result, holder = KEYS[5], try('GET', lock)

-- DEL is the first write, so that a server at maxmemory accepts the SET too.
local deleted = try('DEL', result)
if type(deleted) == 'table' then return deleted end
if type(holder) == 'string' and string.find(holder, '^~flight:') then
  call('SET', result, '!' .. holder, 'PX', ARGV[1])
elseif deleted == 0 then
  -- WAIT covers only the writes of its connection, and a replica may lack an earlier DEL.
  call('SET', result, '!', 'PX', ARGV[1])
  call('DEL', result)
end
return 1
