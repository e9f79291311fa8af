-- fence.lua: records a grant, and chooses its fencing token.

-- Stores `record`, which begins with `now_us`, at `key` for `record_ttl` ms. Returns the fence:
-- `now_us`, or the last fence plus one if that is greater.
local function next_fence(key, now_us, record, record_ttl)
  local last = redis.pcall('SET', key, record, 'PX', record_ttl, 'GET')
  -- Compared as text: both begin with sixteen digits, and only `last` has more text after them.
  if last and (type(last) == 'table' or last >= now_us) then
    -- If the old value has another type, or does not begin with a fence, it is just overwritten.
    last = type(last) == 'string' and string.match(last, '^%d+ ')
    local fence = last and #last == 17 and string.format('%.0f', last + 1) or now_us
    redis.call('SET', key, fence .. string.sub(record, 17), 'PX', record_ttl)
    return fence
  end
  return now_us
end
