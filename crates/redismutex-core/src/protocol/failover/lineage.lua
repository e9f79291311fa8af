-- lineage.lua: computes a server's next lineage record (see records.lua) from the facts. No I/O.

--#include records.lua

local MAX_ANCESTORS = 8

-- Whether the server had the replication id `id` before, and has kept that history's data.
local function is_ancestor(lineage, id)
  return id ~= nil and #id == 40 and string.find(lineage.ancestors or '', id, 1, true) ~= nil
end

-- `ancestors` with the byte counts of the previous primary and of this one, for proof.rs. A primary
-- reads no replication stream, so its count holds for as long as its replication id.
local function with_counts(ancestors, facts)
  local items = { string.match(ancestors, '^%x[%x,]*%x') }
  items[#items + 1] = string.match(ancestors, '#' .. string.sub(facts.previous, -16) .. '=%d+;')
  items[#items + 1] = facts.bytes_read and '#' .. string.sub(facts.history, -16) .. '=' .. facts.bytes_read .. ';'
  return items[1] and table.concat(items, ',')
end

-- Why the era record does not name the server's replication id, for the operator.
local function cause_of(facts, stored)
  local seen = facts.caller.history
  local is_blank = not (facts.record or stored.history or seen or facts.node or facts.earlier_since)
  if is_blank and facts.has_flushed then return 'flush' end
  if not facts.record and (seen == facts.history or stored.history == facts.history) then
    -- A flush would not have spared the lineage record.
    local may_be_flush = not stored.history and facts.has_flushed
    return not may_be_flush and facts.has_evicted and 'eviction' or 'flush'
  end
  if facts.has_predecessor and facts.scope ~= 'server' then return 'failover' end
  return (facts.record or not facts.caller.is_new or facts.has_predecessor) and 'restart' or 'replicas'
end

-- The lineage under a new replication id. `stored` is the one under the former id.
local function succeed(stored, facts, is_same_process)
  local lineage, record = { longest = stored.longest, setter = stored.setter }, facts.record
  if not (is_same_process or stored.history == facts.previous) then return lineage end
  local all = stored.history .. (stored.ancestors and ',' .. stored.ancestors or '')
  local ids, counts = string.match(all, '^([%x,]*%x)(.*)$')
  lineage.ancestors = string.sub(ids, 1, 41 * MAX_ANCESTORS - 1) .. counts
  -- If the era record is lost or names another id, the previous pause is no longer known.
  if record and record.history == stored.history and record.state ~= UNCONFIRMED and not facts.node then
    lineage.former_run, lineage.former_since, lineage.former_state = stored.run, record.since, record.state
  end
  return lineage
end

-- Returns the lineage, and whether the same primary has only got a new id, which loses no write.
local function next_lineage(facts)
  local stored, caller = facts.lineage or { ancestors = facts.node.ancestors }, facts.caller
  if facts.is_lock_slot then return stored, false end
  local is_new_id = not facts.record or facts.record.history ~= facts.history
  -- A primary gets a new id, and no previous one, when its first replica attaches or when it frees
  -- its backlog. A primary that was a replica in between has a previous id.
  local is_same_process = facts.run and stored.run == facts.run and not facts.has_predecessor
  local cause = is_new_id and cause_of(facts, stored)

  local lineage = stored
  if facts.lineage and stored.history ~= facts.history then
    lineage = succeed(stored, facts, is_same_process)
  elseif is_new_id then
    lineage.former_run = nil
  end
  -- A client that knew an unrelated id may have been at a second successor of the previous primary.
  -- That server's grants are not here, so nothing can be proved.
  if caller.history and caller.history ~= facts.history and not is_ancestor(lineage, caller.history) then
    lineage.former_run = nil
  end
  local is_same_primary = is_new_id and is_same_process and lineage.former_run ~= nil
  -- The pause of the same primary goes on, and so keeps its cause.
  if is_same_primary then lineage.former_run, cause = nil, stored.cause end

  lineage.ancestors = with_counts(lineage.ancestors or '', facts)
  lineage.history, lineage.run, lineage.cause = facts.history, facts.run, cause or lineage.cause
  if caller.longest then lineage.longest, lineage.setter = caller.longest, caller.name end
  return lineage, is_same_primary
end
