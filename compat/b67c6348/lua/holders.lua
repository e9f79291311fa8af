-- holders.lua: reads the locks of a batch.

-- The values of the first `count` of KEYS.
local function read_holders(count)
  -- An ACL that was written for single locks lacks MGET, and a refusal would fill ACL LOG.
  if redis.acl_check_cmd and redis.acl_check_cmd('MGET', KEYS[1]) then
    return redis.call('MGET', (table.unpack or unpack)(KEYS, 1, count))
  end
  local holders = {}
  for at = 1, count do holders[at] = redis.pcall('GET', KEYS[at]) end
  return holders
end
