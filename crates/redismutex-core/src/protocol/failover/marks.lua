-- marks.lua: keeps a client with a lower `acknowledged_by` from ending another client's pause too
-- soon. No I/O. The numbers are the rows of the table in docs/internals/protocol.md.
--
-- The mark "!<since>=<replicas>;" names the `acknowledged_by` of the client that chose the start of
-- a pause. The pause is early for a caller that needs more replicas, because those may have gone on
-- acknowledging leases at the previous primary.

--#include records.lua
--#include inherit.lua

local MAX_MARKS = 8

-- A pause without a mark is early for nobody, so that an operator's `pause --end` holds.
local function mark_of(marks, since, default)
  return tonumber(string.match(marks, '!' .. since .. '=(%d+);') or default or math.huge)
end

local function with_mark(marks, since, replicas)
  local all = { '!' .. since .. '=' .. digits(replicas) .. ';' }
  for mark, start in string.gmatch(marks, '(!(%d+)=%d+;)') do
    if start ~= since and #all < MAX_MARKS then all[#all + 1] = mark end
  end
  return table.concat(all)
end

-- The marks, with the caller's if it has just chosen the start of the server's `pause`.
local function mark_start(facts, pause, is_same_primary)
  local record, marks = facts.record, facts.marks
  if facts.node or pause.state == UNCONFIRMED then return marks end
  local had_begun = record and record.state ~= UNCONFIRMED and (record.history == facts.history or is_same_primary)
  if not had_begun then return with_mark(marks, pause.since, facts.replicas) end
  if pause.since == record.since then return marks end
  return with_mark(marks, pause.since, math.min(facts.replicas, mark_of(marks, record.since)))
end

-- Returns the pause and the marks to store, and whether the caller must still wait for replicas.
-- That wait is not stored, or one missing replica would stop the clients that need none.
local function move_early_pause(facts, pause, marks)
  if pause.state == UNCONFIRMED or mark_of(marks, pause.since) >= facts.replicas then return pause, marks end
  if facts.is_lock_slot then -- 16
    local node = facts.node
    if node.state == UNCONFIRMED then return pause, marks, true end
    if node.since > pause.since then pause = inherit(node, pause.replaces or facts.own_pause or pause, node) end
    return pause, marks
  end
  if not facts.is_followed then return pause, marks, true end -- 17
  if facts.linked_since > pause.since then pause = { since = facts.linked_since, state = BEGUN } end -- 18
  return pause, with_mark(marks, pause.since, facts.replicas)
end

-- Puts `marks` into `lineage`. A proof would bring back the previous primary's pause, so there
-- must be none if that pause is early.
local function record_marks(lineage, marks, replicas)
  if lineage.former_run and mark_of(marks, lineage.former_since) < replicas then lineage.former_run = nil end
  if marks ~= '' then lineage.ancestors = (lineage.ancestors and lineage.ancestors .. ',' or '') .. marks end
end
