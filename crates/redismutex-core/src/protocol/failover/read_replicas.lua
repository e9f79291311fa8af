-- read_replicas.lua: returns the primary's list of replicas, and keeps its cut record up to date.
--
-- A primary drops its silent replicas after a minute, and then looks like one that has none. The
-- record remembers them: "<replication id> <greatest number of silent replicas>", or
-- "<replication id> ended" after `redismutex pause --end`. It counts only under the same id.
-- Unknown fields may follow, which a rewrite under that id keeps (see era_record.lua).
--
-- KEYS[1] cut   the cut record
-- ARGV[1] lag   a replica with a greater lag, in seconds, is silent
-- ARGV[2] kept  the record's expiry in ms
-- returns {INFO replication, the record or '', its rest in ms}; nil if scripts get no such INFO

local info = redis.pcall('INFO', 'replication')
local history = type(info) == 'string' and string.match(info, 'master_replid:(%x+)')
if not history then return false end

local live, silent, least_lag = 0, 0, math.huge
for line in string.gmatch(info, '\nslave%d+:(ip=[^\r\n]*)') do
  local lag = string.match(line, ',lag=(%d+)')
  local is_listed = lag and string.find(line, ',port=[1-9]') and string.find(line, ',state=') and string.find(line, ',offset=')
  if is_listed and tonumber(lag) <= tonumber(ARGV[1]) then
    live = live + 1
  elseif is_listed then
    silent = silent + 1
    least_lag = math.min(least_lag, tonumber(lag))
  end
end

local stored = redis.pcall('GET', KEYS[1])
if type(stored) ~= 'string' then stored = '' end
if live > 0 then
  if stored ~= '' then redis.pcall('DEL', KEYS[1]) end
  return { info, '', 0 }
end

-- A full server refuses these writes. Each client then relies on its own copy.
local recorded, unknown = string.match(stored, '^' .. history .. ' (%w+)(.*)$')
if not recorded or string.find(unknown, '^[^ ]') then recorded, unknown = nil, '' end
if recorded == 'ended' then
  -- A replica that was heard after this was last written has fallen silent anew, so the stop is
  -- another. A lag is in whole seconds.
  local left = redis.pcall('PTTL', KEYS[1])
  local age_ms = type(left) == 'number' and left >= 0 and tonumber(ARGV[2]) - left or 0
  if (least_lag + 1) * 1000 < age_ms then recorded = nil end
end
if recorded == 'ended' then
  if silent > 0 then redis.pcall('SET', KEYS[1], stored, 'PX', ARGV[2]) end
elseif silent > (tonumber(recorded or '0') or 0) then
  stored = string.format('%s %d', history, silent) .. unknown
  redis.pcall('SET', KEYS[1], stored, 'PX', ARGV[2])
end
if stored == '' then return { info, '', 0 } end
local left = redis.pcall('PTTL', KEYS[1])
return { info, stored, type(left) == 'number' and left or 0 }
