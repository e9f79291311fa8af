-- release_unawaited.lua: lets a holder's last record release its lock too, unless somebody waits.
-- A hand-off needs the failover check of release.lua, so the holder then sends that script next.

-- Returns the reply of a script that has written its record: 2 if the lock is released, else 1.
-- `record_ttl` is as in release.lua. Without it, the holder has not asked for the release.
local function release_unawaited(lock, queue, grant, token, record_ttl)
  if not record_ttl or redis.pcall('GET', lock) ~= token then return 1 end
  if redis.pcall('ZCARD', queue) ~= 0 then return 1 end
  redis.pcall('PEXPIRE', grant, record_ttl)
  return redis.pcall('DEL', lock) == 1 and 2 or 1
end
