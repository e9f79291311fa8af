-- open_keys.lua: lets each key leave a pause once the lost leases of its family have ended.

--#include records.lua
--#include leases_life.lua
--#include pause_end.lua

-- A younger hash may lack a declaration (see declaration.rs).
local COMPLETE_AFTER_US = '$COMPLETE_AFTER_US'

-- Returns nil if every key waits for the whole `pause`. Otherwise returns the hash's new fields
-- { pause, stopped, loaded }, with `longest` for the whole pause and its `setter` if that grows.
local function plan_opening(leases, pause, facts)
  if kind_of(pause) ~= LOST_GRANTS then return end
  local born = read_number(leases, 'born')
  if not born or born + COMPLETE_AFTER_US > tonumber(pause.since) then return end
  local greatest_s, setter = string.match(read_field(leases, 'greatest'), '^(%d+) (.*)$')
  local longest = math.max(facts.longest, (greatest_s or 0) * 1000)
  if pause_left(pause, longest, facts.now) == 0 then return end

  -- Sentinels and replicas confirm a former primary for no longer than an address takes to move.
  local former_counts_ms = facts.scope == 'service' and ADDRESS_MOVE_MS or pause.added_ms or 0
  local opening = {
    pause = facts.history .. ' ' .. pause.since,
    stopped = pause.since + former_counts_ms * US_PER_MS,
    loaded = facts.loading or 0,
    longest = longest,
    setter = longest > facts.longest and setter or nil,
  }
  -- Another client may have known more.
  if read_field(leases, 'pause') == opening.pause then
    opening.stopped = math.max(opening.stopped, read_number(leases, 'stopped') or 0)
    opening.loaded = math.max(opening.loaded, read_number(leases, 'loaded') or 0)
  end
  return opening
end

local function write_opening(leases, opening)
  redis.pcall('HSET', leases, 'stopped', digits(opening.stopped), 'loaded', digits(opening.loaded), 'pause', opening.pause)
end

-- The ms until the keys of the families without a declaration open.
local function first_keys_left(opening, now_us)
  return math.max(0, math.ceil((opening_us(opening.stopped, opening.loaded) - now_us) / US_PER_MS))
end
