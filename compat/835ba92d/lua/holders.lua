-- holders.lua: sets the local `holders` to the values of the first `count` of `keys`.

-- An ACL that was written for single locks lacks MGET, and a refusal would fill ACL LOG.
local holders = redis.acl_check_cmd and redis.acl_check_cmd('MGET', keys[1])
  and call('MGET', unpack(keys, 1, count))
if not holders then
  holders = {}
  for at = 1, count do holders[at] = redis.pcall('GET', keys[at]) end
end
