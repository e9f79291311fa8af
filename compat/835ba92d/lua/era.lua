-- era.lua: whether this server may have forgotten grants. After a failover it grants no free lock
-- until every lease that it may have forgotten has ended; valid holders restore their locks
-- meanwhile (check_era.lua, restore.lua).
--
-- KEYS[5] era    "<history> <over> <since> <longest lease in ms> <state>". <history> is a
--                replication id. The pause lasts from <since> to <over>, in us of server time.
--                State 0: too few replicas have confirmed that id; 1: the pause has begun; 2: no
--                client knew an earlier id, so there is no pause
-- KEYS[6] shown  "<history> <since>" of the pause in which a valid holder has restored this lock,
--                which proves that no other client holds it
--
-- Reads `era_key`. Defines `history`, `left` (the rest of the pause in ms) and `pause` (its name in
-- `shown`). `left` is nil if the record's replication id is not the server's. The script
-- compares the ids itself, because the client may not know of the last failover yet.

--#include role.lua
local era = pcall('GET', era_key)
if type(era) ~= 'string' then era = '' end
local history, left, pause = string.sub(era, 1, 40), nil, nil
-- If this user may not run INFO, trust the record that other clients have written.
local is_current = type(info) ~= 'string'
  or (era ~= '' and string.find(info, 'master_replid:' .. history, 1, true))
  -- Also trust it if the server has no replication id (Kvrocks).
  or not string.find(info, 'master_replid:', 1, true)
-- Bytes 42 to 57 are <over>. Times can be compared as text, because all have sixteen digits.
if is_current and now_us >= string.sub(era, 42, 57) then
  left = 0
elseif is_current then
  local over, since, longest, state = string.match(era, '^%x+ (%d+) (%d+) (%d+) ([012])$')
  -- If the clock was set back to before `since`, `left` stays nil and the client runs
  -- check_era.lua.
  if over and now_us >= since then
    left, pause = math.ceil((over - now_us) / 1000), history .. ' ' .. since
    -- In state 0 the pause has not begun, and a restore must not end it: until replicas follow this
    -- server, the previous primary may still grant a lock that its holder releases here.
    if state == '0' then left, pause = tonumber(longest), nil end
  end
end
