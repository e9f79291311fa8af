-- last_grant.lua: reads the grant record.

--#include keys.lua

-- Returns the fence, the token and the label, or nil without a record.
local function last_grant()
  local record = try('GET', grant)
  local fence, length, named = string.match(type(record) == 'string' and record or '', '$GRANT_RECORD(.*)')
  if fence then return fence, string.sub(named, 1, length), string.sub(named, length + 1) end
end
