-- role.lua: refuses the request at a replica, even one that is writable (`replica-read-only no`).
-- Sets the local `info` to the reply to INFO replication, or to an error table if INFO is denied.

local info = redis.pcall('INFO', 'replication')
if type(info) == 'string' and string.find(info, 'role:slave', 1, true) then
  return redis.error_reply('READONLY this server is a replica')
end
