-- replace_run.lua: replaces the record of the last run (see once_begin.lua), and keeps its expiry.
--
-- A repeated request stores the same record again, because WAIT covers only the writes of its own
-- connection.

local function replace_run(key, record)
  -- A server at maxmemory accepts SET only from a script that has already written.
  local left = redis.call('PTTL', key)
  if left > 0 then redis.call('PEXPIRE', key, string.format('%.0f', left)) end
  if left == -1 then redis.call('DEL', key) end
  redis.call('SET', key, record, 'KEEPTTL')
end
