-- inherit.lua: how a cluster slot takes over its server's failover pause, and drops it again when a
-- proof has ended it. Meanwhile the key `inherited`, beside the slot's era record, keeps the slot's
-- own pause: "<history> <since of the inherited pause> <own since> <own state>".

-- The slot's own pause if it began after the server's, as it does when the slot has come from a
-- paused server. Otherwise the server's.
local function later_pause(own_since, own_state)
  local is_later = own_state ~= PRISTINE and server_state ~= UNCONFIRMED
    and (server_state == PRISTINE or own_since > server_since)
  if not is_later then return server_since, server_state end
  return own_since > now_us and now_us or own_since, own_state
end

-- Replaces the slot's `since` and `state`. A `state` of nil means that it had no pause of its own.
local function inherit(new_since, new_state)
  local own = state and since .. ' ' .. state or new_since .. ' ' .. PRISTINE
  since, state = new_since, new_state
  local kept = state == UNCONFIRMED and SLOT_KEPT_MS or state == PAUSED and left() or 0
  if since == server_since and kept > 0 then
    local record = history .. ' ' .. since .. ' ' .. own
    pcall('SET', beside_era('inherited'), record, 'PX', string.format('%.0f', kept))
  end
end

-- The start and state of the slot's own pause, if its present one is inherited. An older client may
-- keep no such record, and then the pause stays.
local function own_pause()
  local pattern = '^' .. known .. ' ' .. since .. ' (%d+) ([012])$'
  return string.match(get(beside_era('inherited')), pattern)
end

local function lift_inherited_pause()
  if not inherits or state ~= PAUSED or since ~= ARGV[10] then return end
  local own_since, own_state = own_pause()
  if own_since then since, state = later_pause(own_since, own_state) end
end

-- A slot that has inherited the wait for replicas inherits again once its server's pause has begun.
-- A pause of its own would outlast the proof.
local function follow_confirmed_server()
  if not inherits or state ~= UNCONFIRMED or server_state == UNCONFIRMED then return end
  -- The client may have read the server's state before the wait began.
  if server_since < since and ARGV[10] < since then return end
  local own_since, own_state = own_pause()
  if not own_since then return end
  since, state = own_since, own_state
  inherit(later_pause(since, state))
end
