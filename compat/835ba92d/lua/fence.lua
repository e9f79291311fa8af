-- fence.lua: sets the local `fence` to `now_us`, or to the last fence plus one if that is greater,
-- and stores `record` with that fence at the key `grant` for `kept` ms. The including script
-- supplies `now_us`, `record` (which begins with `now_us`), `grant` and `kept`.

local fence = now_us
local last = pcall('SET', grant, record, 'PX', kept, 'GET')
-- Compared as text: both begin with sixteen digits, and only `last` has more text after them.
if last and (type(last) == 'table' or last >= fence) then
  -- If the old value has another type, or does not begin with a fence, it is just overwritten.
  last = type(last) == 'string' and string.match(last, '^%d+ ')
  if last and #last == 17 then fence = string.format('%.0f', last + 1) end
  call('SET', grant, fence .. string.sub(record, 17), 'PX', kept)
end
