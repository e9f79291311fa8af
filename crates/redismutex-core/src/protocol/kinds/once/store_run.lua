-- store_run.lua: writes the record of the last run (see once_begin.lua).

-- Whether a full server evicts only keys that have an expiry.
local function evicts_only_volatile()
  local info = redis.pcall('INFO', 'memory')
  if type(info) ~= 'string' then return false end
  -- Some managed services have a limit, and show no `maxmemory`.
  return string.find(info, 'maxmemory_policy:volatile-', 1, true) and not string.find(info, '\nmaxmemory:0\r', 1, true)
end

-- A `lasting` record gets no expiry where that keeps it from being evicted: it is read so seldom
-- that it would go first, and the run would be repeated.
local function store_run(key, record, ttl, lasting)
  -- A server at maxmemory accepts SET only from a script that has already written.
  redis.call('PEXPIRE', key, ttl)
  if lasting == '1' and evicts_only_volatile() then
    redis.call('SET', key, record)
  else
    redis.call('SET', key, record, 'PX', ttl)
  end
end
