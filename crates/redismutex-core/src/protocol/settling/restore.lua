-- restore.lua: a valid holder shows itself while the server settles. A record that the server has
-- forgotten is put back. So is a vote that the holder never had: without it, the lock would end
-- with one of the servers that did vote.
--
-- KEYS    lock, queue, seen, grant, era, shown (see keys.lua and era.lua)
-- ARGV[1] token    owner token of the holder
-- ARGV[2] expiry   ms from now
-- ARGV[3] owner    what follows the fence in the grant record
-- ARGV[4] kept     ms that the last fence is kept
-- ARGV[5] fence    of the holder's grant
-- ARGV[6] history  as the server named it on this connection before the holder was seen to be valid
-- ARGV[7] vote     0: this server decides alone; 1: it votes with others; 2: and a majority has
--                  renewed the lease since this server first refused to
-- returns 1 it lasts for expiry at least, 0 not ours

--#include keys.lua
--#include clock.lua

-- Before any answer a write: a replica refuses it.
local kept = pcall('PEXPIRE', grant, ARGV[4])
if type(kept) == 'table' then return kept end
local holder = pcall('GET', lock)
if type(holder) == 'table' then return holder end
local era_key = KEYS[5]
--#include era.lua
local settles = left and left > 0 and history == ARGV[6]
local has_shown = pause and pcall('GET', KEYS[6]) == pause

local last = pcall('GET', grant)
local fence, length, start = string.match(type(last) == 'string' and last or '', '^(%d+) (%d+) ()')
fence = tonumber(fence or 0)
local function names(token)
  return start and tonumber(length) == #token and string.sub(last, start, start + #token - 1) == token
end
local votes, is_owed = ARGV[7] ~= '0', ARGV[7] == '2'
-- A free lock that was ours here may have been released by force, unless a majority says otherwise.
local lacks_vote = votes and left == 0 and not holder and (is_owed or not names(ARGV[1]))

if holder == ARGV[1] then
  if call('PTTL', lock) < tonumber(ARGV[2]) then call('PEXPIRE', lock, ARGV[2]) end
elseif not (settles or lacks_vote) or (has_shown and not holder) then
  -- What the server knew during this pause and has no more was released, or taken away.
  return 0
else
  -- A lock that is kept for a waiter until its next poll has no holder.
  local function is_kept()
    for _, waiter in ipairs(call('ZRANGE', seen, '0', '-1')) do
      local _, _, size, _, _, from = string.match(waiter, '$QUEUE_ENTRY()')
      if size and string.sub(waiter, from, from + size - 1) == holder then return true end
    end
    return false
  end
  -- The record of somebody earlier: the server had not heard of the grants since. A vote stays: who
  -- has it may get the others yet, and fences of several servers do not tell who came later.
  if holder and (votes or not (fence < tonumber(ARGV[5]) and (names(holder) or is_kept()))) then return 0 end
  -- A later grant, or this one's release. That may have been by force.
  if not holder and fence >= tonumber(ARGV[5]) and not (is_owed or names(ARGV[1])) then return 0 end
  call('SET', lock, ARGV[1], 'PX', ARGV[2])
  -- The last fence may be greater than the holder's: this server voted last, executed a repeated
  -- request, or gave its vote to a rival for a moment.
  call('SET', grant, string.format('%.0f', math.max(fence, tonumber(ARGV[5]))) .. ARGV[3], 'PX', ARGV[4])
  -- As far as the server knows, the holder may still wait.
  for _, waiter in ipairs(call('ZRANGE', queue, '0', '99')) do
    local _, _, size, _, _, from = string.match(waiter, '$QUEUE_ENTRY()')
    if size and string.sub(waiter, from, from + size - 1) == ARGV[1] then
      call('ZREM', queue, waiter)
      call('ZREM', seen, waiter)
    end
  end
end
-- A vote that this server has forgotten may still count for somebody else.
if settles and pause and not votes then
  call('SET', KEYS[6], pause, 'PX', ARGV[4])
  --#include waiters.lua
  --#include hint_first.lua
  -- Waiters that came before meant to sleep until the pause is over. Now only this lease counts.
  if not has_shown then hint_first(call('PTTL', lock)) end
end
return 1
