-- role.lua: refuses a request at a replica, even one that is writable (`replica-read-only no`).

-- Returns the reply to INFO replication, or '' if INFO is denied.
local function read_replication()
  local info = redis.pcall('INFO', 'replication')
  if type(info) ~= 'string' then return '' end
  if string.find(info, 'role:slave', 1, true) then
    return nil, redis.error_reply('READONLY this server is a replica')
  end
  return info
end
