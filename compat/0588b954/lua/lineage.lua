-- lineage.lua: brings the server's lineage record (see records.lua) up to date, as `lineage`. If
-- the replication id is new and no write can have been lost, sets `known` to the new id, so that
-- check_era.lua starts no pause. If a proof can show that, saves what prove.lua needs.

local MAX_ANCESTORS = 8
local seen = string.match(ARGV[2], '^%x*')
local lineage = inherits and { ancestors = ARGV[9] ~= '' and ARGV[9] or nil } or read_lineage()

local function is_ancestor(id)
  return #id == 40 and string.find(lineage.ancestors or '', id, 1, true) ~= nil
end

local function find_info(section, pattern)
  local text = pcall('INFO', section)
  return type(text) == 'string' and string.match(text, pattern) or nil
end

-- `ancestors` with the byte counts of the previous primary and of this one, for proof.rs. A primary
-- reads no replication stream, so its count holds for as long as its replication id.
local function with_counts(ancestors)
  local items = { string.match(ancestors, '^%x[%x,]*%x') }
  items[#items + 1] = string.match(ancestors, '#' .. string.sub(before, -16) .. '=%d+;')
  local bytes = find_info('stats', 'total_net_repl_input_bytes:(%d+)')
  items[#items + 1] = bytes and '#' .. string.sub(history, -16) .. '=' .. bytes .. ';'
  return items[1] and table.concat(items, ',')
end

-- A flush deletes the records too, so a new client finds its only trace in the statistics.
local function has_flushed() return find_info('commandstats', 'cmdstat_flush%a+:calls=[1-9]') end

local function cause()
  local is_blank = not (known or lineage.history or seen ~= '' or is_slot or earlier_since)
  if is_blank and has_flushed() then return 'flush' end
  if not known and (seen == history or lineage.history == history) then
    -- A flush would not have spared the lineage record.
    local may_be_flush = not lineage.history and has_flushed()
    return not may_be_flush and find_info('stats', 'evicted_keys:[1-9]') and 'eviction' or 'flush'
  end
  if before ~= NO_HISTORY and scope ~= 'server' then return 'failover' end
  return (known or ARGV[2] ~= '' or before ~= NO_HISTORY) and 'restart' or 'replicas'
end

if not (inherits and scope == 'slot') then
  local run = find_info('server', 'run_id:(%x+)')
  -- A primary gets a new id, and no previous one, when its first replica attaches or when it frees
  -- its backlog. A primary that was a replica in between has a previous id.
  local is_same_primary = run and lineage.run == run and before == NO_HISTORY
  local is_successor = lineage.history == before
  local new_cause = known ~= history and cause() or nil
  if lineage.history ~= history and not inherits then
    local former = lineage
    lineage = { longest = former.longest, setter = former.setter }
    if is_same_primary or is_successor then
      local all = former.history .. (former.ancestors and ',' .. former.ancestors or '')
      local ids, counts = string.match(all, '^([%x,]*%x)(.*)$')
      lineage.ancestors = string.sub(ids, 1, 41 * MAX_ANCESTORS - 1) .. counts
      -- If an older client has replaced the era record, the previous pause is no longer known.
      if known == former.history and state ~= UNCONFIRMED and not is_slot then
        lineage.former_run, lineage.former_since, lineage.former_state = former.run, since, state
      end
    end
  elseif known ~= history then
    lineage.former_run = nil
  end
  -- A client that knew an unrelated id may have been at a second successor of the previous primary.
  -- That server's grants are not here, so nothing can be proved.
  if seen ~= '' and seen ~= history and not is_ancestor(seen) then lineage.former_run = nil end
  if known ~= history and is_same_primary and lineage.former_run then
    known, lineage.former_run, new_cause = history, nil, nil
    since, state = carried_over(since, state, longest)
  end
  lineage.ancestors = with_counts(lineage.ancestors or '')
  lineage.history, lineage.run, lineage.cause = history, run, new_cause or lineage.cause
end
