-- list_holders.lua: defines `list_holders` for inspect.lua. It changes nothing, so it skips expired
-- holders itself. The two keys of group.lua are derived instead of declared, so that an ACL written
-- for mutexes still allows the script.

-- Returns {count, permits, smallest limit, {token, left ms, "<fence> <label>" or nil, ...}}.
local function list_holders(most, now_us)
  local stem = string.sub(KEYS[4], 1, -#'grant' - 1)
  local shares, labels = stem .. 'shares', stem .. 'labels'
  local now = tonumber(string.sub(now_us, 1, -4))
  local rows = redis.pcall('ZRANGE', shares, '-inf', string.format('%.0f', now - 1), 'BYSCORE', 'WITHSCORES')
  if rows.err then return false end
  local weights = {}
  for at = 1, #rows, 2 do
    local weight, limit = string.match(rows[at], '^~share:(%d+):(%d+):')
    if weight then
      weights[limit] = (weights[limit] or 0) - weight
    else
      weights[rows[at]] = -rows[at + 1]
    end
  end
  local permits, least = 0, nil
  for limit, sum in pairs(weights) do
    if sum > 0 then permits, least = permits + sum, math.min(least or math.huge, tonumber(limit)) end
  end
  if not least then return false end
  local holders, first = {}, #rows / 2
  local live = most > 0 and redis.call('ZRANGE', shares, string.format('%.0f', first),
    string.format('%.0f', first + most - 1), 'WITHSCORES') or {}
  for at = 1, #live, 2 do
    local label = redis.pcall('HGET', labels, live[at])
    holders[#holders + 1] = live[at]
    holders[#holders + 1] = live[at + 1] - now
    holders[#holders + 1] = type(label) == 'string' and label
  end
  return { redis.call('ZCARD', shares) - first, permits, least, holders }
end
