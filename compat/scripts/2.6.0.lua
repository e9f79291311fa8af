--#file amend.lua
-- amend.lua: ends a failover pause or sets its length, at an operator's request.
--
-- KEYS[1] era      an era record (see era_record.lua)
-- ARGV[1] history  the replication id that the operator has seen
-- ARGV[2] scope    'server': the record describes the server; 'slot': one slot of a cluster node
-- ARGV[3] longest  the new length in ms, or '' to end the pause
-- ARGV[4] client   the operator's name, stored with a new length
-- returns 1 done, 0 the replication id has changed, or a pause prevents a new length

-- The start of an ended pause, in 2001. Older clients reopen a pause in state 2, or one whose end
-- alone was moved. No longer lease revives a pause that began this long ago, and no slot move does.
local LONG_AGO = '1000000000000000'

--#include role.lua
--#include clock.lua
--#include records.lua

local info, refusal = read_replication()
if refusal then return refusal end
local now_us, failure = read_clock()
if failure then return failure end
if not string.find(info, 'master_replid:' .. ARGV[1], 1, true) then return 0 end
local is_server = ARGV[2] == 'server'
local record = read_era(KEYS[1])
-- A slot without a record inherits from its server.
if not record then return is_server and 0 or 1 end
local lineage = is_server and read_lineage(KEYS[1]) or {}
local history, since, longest, state = record.history, record.since, record.longest, record.state

if ARGV[3] == '' then
  -- A late proof would bring back the previous primary's pause.
  lineage.former_run = nil
  if since ~= LONG_AGO then lineage.lifted = since end
  history, since, state = ARGV[1], LONG_AGO, BEGUN
else
  local new, is_recent = tonumber(ARGV[3]), now_us - since < 1000 * (longest + 1)
  if history ~= ARGV[1] or state == UNCONFIRMED or (state == BEGUN and is_recent) then return 0 end
  if new > longest and not is_recent then
    -- The pause must stay over with the new length, also for a slot that moves (see inherit.lua).
    since = digits(math.min(tonumber(since), now_us - 2000 * (new + 1000)))
    -- Its mark moves with it (see marks.lua).
    lineage.ancestors = lineage.ancestors and string.gsub(lineage.ancestors, '!' .. record.since, '!' .. since)
  end
  longest, lineage.longest, lineage.setter = new, ARGV[3], ARGV[4]
end
local kept = math.max(redis.call('PTTL', KEYS[1]), 2 * longest)
write_era(KEYS[1], history, { since = since, state = state }, longest, kept)
if lineage.history == history then write_lineage(KEYS[1], lineage) end
return 1
--#file call.lua
-- call.lua: names the arguments of check_era.lua. No other part reads them by position, and only
-- call.rs writes them.
--
-- ARGV[1] longest   ms: no lease is longer
-- ARGV[2] known     the replication id that the client saw last, if any, followed by ' restarted'
--                   if the client has seen another server process since
-- ARGV[3] followed  '-': replicas need not confirm; otherwise the replication id that enough of
--                   them have confirmed, or '' if there is none yet
-- ARGV[4] name      the client's name, stored if the client lengthens the pause
-- ARGV[5] scope     what the era record describes, which decides what follows:
--
-- 'server'   a server that no replica replaces. Only a single server's client adds more:
--   ARGV[6]   the pause that it accepts: 'short'; 'untold' for a short one that another client has
--             begun; or 'whole'
--   ARGV[7]   'recorded' if a missing era record is to begin no pause
--   ARGV[8]   and on: seven arguments for each of its writes (see `read_write`)
-- 'service'  a primary that may have replaced another. The client may add:
--   ARGV[6]   a replication id
--   ARGV[7]   the ms for which no primary before that id's can have granted a lock
-- 'shard'    a cluster node, in its home slot
--   ARGV[6]   the era keys of possible former home slots, separated by spaces
-- 'slot'     one slot of a cluster node
--   ARGV[6]   to ARGV[10]: the node's history, since, state, ancestors and lifted (see records.lua)
-- 'home'     as 'slot', and the slot is the node's new home slot
--
-- Except at a single server, the last argument may be 'replicas=<n>,<ms>': the client's
-- `acknowledged_by`, and for how long all replicas have been connected.

local ARGS_OF_WRITE = 7

-- A grant or an extension that a restarted server must still have.
local function read_write(args, at)
  local needed_ms, needed_end = string.match(args[at + 6], '^(%d+)@?(%d*)$')
  return {
    grant_key = args[at],
    fence = tonumber(args[at + 1]),
    -- Whether the grant record cannot have expired yet.
    has_record = args[at + 2] == '1',
    lock_key = args[at + 3],
    shares_key = args[at + 4],
    token = args[at + 5],
    -- The ms that an extended lease has left, or 0.
    needed_ms = tonumber(needed_ms),
    -- The end of that lease in ms of the server's time, if the client knows it.
    needed_end = tonumber(needed_end),
  }
end

local function read_short_pause(given, args)
  given.may_begin_short = args[6] == 'short'
  given.accepts_short = given.may_begin_short or args[6] == 'untold'
  given.only_if_recorded = args[7] == 'recorded'
  -- The greatest fence comes first.
  given.writes = {}
  for at = 8, #args, ARGS_OF_WRITE do given.writes[#given.writes + 1] = read_write(args, at) end
end

local function read_node(given, args)
  given.node_history = args[6]
  given.node = {
    is_passed = true,
    since = args[7],
    state = args[8],
    ancestors = args[9] ~= '' and args[9] or nil,
    lifted = args[10],
  }
end

local function read_call(args)
  local given = { longest = args[1], known = args[2], followed = args[3], name = args[4], scope = args[5] }
  local replicas, linked_ms = string.match(args[#args], '^replicas=(%d+),(%d+)$')
  given.replicas = tonumber(replicas or 0)
  given.linked_ms = tonumber(linked_ms or 0)
  if given.scope == 'server' then
    read_short_pause(given, args)
  elseif given.scope == 'service' then
    given.dated_history = args[6]
    given.sole_for_ms = args[7]
  elseif given.scope == 'shard' then
    given.former_homes = args[6]
  else
    read_node(given, args)
  end
  return given
end
--#file check_era.lua
-- check_era.lua: returns the server's replication id (`history`) and the rest of its failover
-- pause. Starts a pause if the id is new: after a failover or a restart, or with another server's
-- data. It gathers the facts (facts.lua), decides without I/O (decide.lua), and then writes.
--
-- KEYS[1] era  the era record (see era_record.lua); absent: the server has no slot to keep one in
-- ARGV         see call.lua
-- returns {history, rest of the pause in ms, longest lease in ms, since, state, lineage record};
--         history is empty if scripts get no replication id from INFO. For a short pause, the rest
--         of the whole pause follows

-- The expiry of a slot's era record. A slot that was unused for an hour has no lease, and its old
-- record could start a needless pause on the server that the slot moves to.
local SLOT_KEPT_MS = 3600000

--#include role.lua
--#include clock.lua
--#include records.lua
--#include call.lua
--#include facts.lua
--#include lineage.lua
--#include decide.lua
--#include marks.lua
--#include short_pause.lua

local info, refusal = read_replication()
if refusal then return refusal end
local now_us, failure = read_clock()
if failure then return failure end
local key = KEYS[1]
local given = read_call(ARGV)
local facts = gather_facts(key, given, info, now_us)
local longest = facts.longest
if not facts.history then
  -- Without a replication id no failover is detected: report only a pause that others recorded.
  local record = facts.record
  local is_paused = record and record.state == BEGUN and record.since <= now_us
  return { '', is_paused and pause_left(record, longest, now_us) or 0, longest, '0', PRISTINE, '' }
end
-- The caller knows of no reason to pause, and nothing is written: a record could mislead clients
-- that come from another server.
if given.only_if_recorded and not facts.record then -- 19
  return { facts.history, 0, longest, '0', PRISTINE, '' }
end

local lineage, is_same_primary = next_lineage(facts)
local decided = decide(facts, lineage, is_same_primary)
local pause, marks, is_early = move_early_pause(facts, decided, mark_start(facts, decided, is_same_primary))
record_marks(lineage, marks, facts.replicas)
local left = pause_left(pause, longest, now_us)
pause.short_end = short_pause_end(facts, pause, is_same_primary, given)

-- Always write, which renews the records' expiry. Every client calls this at least once a day.
local lineage_record = ''
if facts.is_lock_slot then
  write_era(key, facts.history, pause, longest, math.max(SLOT_KEPT_MS, 2 * longest))
elseif key then
  write_era(key, facts.history, pause, longest, KEPT_MS)
  lineage.cause = pause.cause or lineage.cause
  lineage_record = write_lineage(key, lineage)
end
if pause.replaces and left > 0 then
  write_inherited(key, facts.history, pause, pause.state == UNCONFIRMED and SLOT_KEPT_MS or left)
end
if is_early then return { facts.history, longest, longest, pause.since, UNCONFIRMED, lineage_record } end
if pause.short_end then
  local short_left = math.max(0, math.ceil((pause.short_end - now_us) / 1000))
  return { facts.history, short_left, longest, pause.since, pause.state, lineage_record, left }
end
return { facts.history, left, longest, pause.since, pause.state, lineage_record }
--#file decide.lua
-- decide.lua: the failover decision, without I/O. The numbers are the rows of the table in
-- docs/internals/protocol.md. The result is a pause, with a `cause` if lineage.lua cannot know it.

--#include inherit.lua
--#include lineage.lua

-- `since`, or the start of `pause` if that is later: a pause under an older replication id goes on.
local function not_before(pause, since)
  return pause and pause.state == BEGUN and pause.since > since and pause.since or since
end

-- The record names the server's replication id, and has the pause `recorded`.
local function decide_in_same_history(facts, lineage, recorded)
  local node, caller, now = facts.node, facts.caller, facts.now
  -- If the pause begins in the future, the clock was set back: it begins anew.
  local pause = recorded.since > now and { since = now, state = recorded.state } or follow_node(recorded, facts)
  -- Whether a pause may still be needed for what happened at `since`.
  local is_provisional = pause.state == UNCONFIRMED
    or (pause.state == PRISTINE and leases_left(pause.since, facts.longest, now) > 0)

  if not is_provisional then return pause end -- 1
  -- The slot takes the node's pause only if that began after the slot arrived.
  if node and node.state == BEGUN and pause.since <= node.since then -- 2
    return { since = node.since, state = BEGUN }
  end
  if pause.state == UNCONFIRMED then
    -- Until enough replicas follow this server, the previous primary may get leases acknowledged.
    if facts.needs_replicas and not facts.is_followed then return pause end -- 3
    -- The lineage has kept the previous primary's pause, if the era record named that primary.
    local since = lineage.former_run and facts.sole_since or now
    local former = { since = lineage.former_since, state = lineage.former_state }
    return { since = since < now and not_before(former, since) or now, state = BEGUN } -- 4
  end
  if facts.needs_replicas then -- 5
    return { since = pause.since, state = UNCONFIRMED, cause = 'replicas' }
  end
  if caller.knew_other and not is_ancestor(lineage, caller.history) then -- 6
    return { since = now, state = BEGUN, cause = 'restart' }
  end
  return pause -- 1
end

-- The latest time at which a server can have granted a lock that this one has forgotten.
local function last_lost_grant(facts)
  local record = facts.record
  local since = facts.now
  if facts.is_restart then since = facts.started end -- 13
  if facts.sole_since and record and record.history == facts.previous then since = facts.sole_since end -- 14
  -- A slot came from a server in its pause, or data was lost without a restart.
  if facts.node or facts.caller.knew_this or (record and record.state == UNCONFIRMED) then since = facts.now end
  since = not_before(record, since)
  if facts.earlier_since and facts.earlier_since > since then since = facts.earlier_since end
  return since
end

local function decide(facts, lineage, is_same_primary)
  local record = facts.record
  if record and record.history == facts.history then return decide_in_same_history(facts, lineage, record) end
  if is_same_primary then -- 7
    return decide_in_same_history(facts, lineage, carried_over(record, facts.longest, facts.now))
  end
  if facts.node then -- 8 to 10
    local is_own = record and (record.history == facts.previous or is_ancestor(lineage, record.history))
    local inherited = pause_from_node(facts, is_own)
    if inherited then return inherited end
  end
  if facts.needs_replicas then return { since = facts.now, state = UNCONFIRMED } end -- 11

  -- Grants may be lost if a record or the client knows an earlier replication id, or the server has
  -- replaced a primary. A slot has no `node` if the id has changed since its node was read.
  local is_slot = facts.scope == 'slot' or facts.scope == 'home'
  local may_forget = is_slot or facts.earlier_since or record or not facts.caller.is_new or facts.has_predecessor
  return { since = last_lost_grant(facts), state = may_forget and BEGUN or PRISTINE } -- 12 and 15
end
--#file era.lua
-- era.lua: whether this server may have forgotten grants. After a failover it grants no new lock
-- until every lease that it may have forgotten has ended; valid holders restore their locks
-- meanwhile (check_era.lua, restore.lua).
--
-- KEYS[5] era    the era record (see era_record.lua)
-- KEYS[6] shown  "<history> <since>" of the pause in which a valid holder has restored this lock,
--                which proves that no other client holds it

--#include era_record.lua
--#include role.lua

-- Returns the rest of the pause in ms, its name in `shown`, and the record's replication id. The
-- first is nil if that id is not the server's. The script compares the ids itself, because the
-- client may not know of the last failover yet.
local function server_pause(key, now_us)
  local info, failure = read_replication()
  if failure then return nil, nil, nil, failure end
  local era = redis.pcall('GET', key)
  local history, over, since, longest, state = parse_era(type(era) == 'string' and era or '')
  local is_current = (history and string.find(info, 'master_replid:' .. history, 1, true))
    -- Trust the record if this user may not run INFO, or the server has no id (Kvrocks).
    or not string.find(info, 'master_replid:', 1, true)
  if not is_current then return end
  if not history or now_us >= over then return 0, nil, history or '' end
  -- If the clock was set back to before `since`, the client has to run check_era.lua.
  if now_us < since then return end
  local left, pause = math.ceil((over - now_us) / 1000), history .. ' ' .. since
  -- In state 0 the pause has not begun, and a restore must not end it: until replicas follow this
  -- server, the previous primary may still grant a lock that its holder releases here.
  if state == '0' then left, pause = tonumber(longest), nil end
  return left, pause, history
end
--#file era_record.lua
-- era_record.lua: the format of the era record. No other part parses it.
--
-- "<history> <over> <since> <longest lease in ms> <state>". <history> is a replication id. The
-- pause lasts from <since> to <over>, in us of server time. State 0: too few replicas have
-- confirmed that id; 1: the pause has begun; 2: no client knew an earlier id, so there is no pause.

-- The five fields as text, or nil if `text` is no era record.
local function parse_era(text)
  return string.match(text, '^(%x+) (%d+) (%d+) (%d+) ([012])$')
end
--#file facts.lua
-- facts.lua: reads all that check_era.lua needs to decide. Times are in us of the server's clock.
--
--   now, scope       the server's time, and the argument `scope`
--   history          master_replid; nil if scripts get none, and then most facts are missing
--   previous         master_replid2
--   has_predecessor  whether `previous` is set, as it is after a promotion
--   record           the era record, or nil
--   longest          the length of the pause in ms: the greater of the record's and the caller's
--   caller           { history, is_new, knew_this, knew_other, name, longest }: what the client saw
--                    last. `longest` is set only if the client lengthens the pause
--   needs_replicas   whether replicas must follow this server before its pause begins
--   is_followed      whether they do
--   replicas         the caller's `acknowledged_by`
--   linked_since     since when all replicas have been connected, as far as the caller knows
--   marks            the marks of the server's pauses (see marks.lua)
--   sole_since       since when the previous primary cannot have granted, if the caller knows that
--   node             in a cluster, the node's pause if another slot's record has it. If the caller
--                    passed it, also { is_passed, ancestors, lifted }
--   own_pause        the slot's own pause, if the one in `record` is inherited from `node`
--   earlier_since    in a cluster, the latest start of a pause in other slots' records with an
--                    older replication id; '' if those have no pause
--   is_lock_slot    whether the key is a slot's that stores nothing about its node
--   lineage          the lineage record as stored
--   run, bytes_read  run_id, and total_net_repl_input_bytes
--   has_evicted, has_flushed   whether the statistics show that data was lost in this way
--   started          the latest time at which the server's process can have started
--   is_restart       whether `history` surely comes from a restart, and not from a failover

--#include records.lua

local NO_HISTORY = string.rep('0', 40)

local function info_section(section)
  local text = redis.pcall('INFO', section)
  return type(text) == 'string' and text or ''
end

-- If the slot that stores a node's record has just arrived, the node's pause is recorded in another
-- slot. Such `keys` cannot be declared in KEYS; if the server refuses them, they count as absent.
-- Returns the facts `node` and `earlier_since`.
local function search_former_homes(keys, facts)
  local node, earlier_since
  for key in string.gmatch(keys, '%S+') do
    local other = read_era(key)
    if other and other.history == facts.history then
      local counts = other.state == BEGUN
        or (other.state == PRISTINE and facts.caller.is_new and not facts.needs_replicas)
      if counts and other.since <= facts.now then
        node = other
        if other.state == BEGUN then break end
      end
    elseif other then
      local began = other.state == PRISTINE and '' or other.state == BEGUN and other.since or facts.now
      if began >= (earlier_since or '') then earlier_since = began end
    end
  end
  return node, earlier_since
end

-- The server must show no sign of replicas, because a promoted server clears `master_replid2` when
-- its first one attaches.
local function is_restart(facts, replication)
  -- In a replicated service, a replica may restart as the primary without any sign of a failover.
  if facts.scope == 'service' then return false end
  local no_replicas = { 'connected_slaves:0\r', 'repl_backlog_active:0\r', 'master_replid2:' .. NO_HISTORY }
  for _, word in ipairs(no_replicas) do
    if not string.find(replication, word, 1, true) then return false end
  end
  return true
end

-- `given` comes from call.lua, and `replication` is the reply to INFO replication.
local function gather_facts(key, given, replication, now)
  local known, scope = given.known, given.scope
  local history = string.match(replication, 'master_replid:(%x+)')
  local record = read_era(key)
  local facts = { now = now, scope = scope, history = history, record = record }
  local recorded = record and record.longest or 0
  facts.longest = math.max(recorded, tonumber(given.longest))
  if not history then return facts end

  facts.previous = string.match(replication, 'master_replid2:(%x+)') or NO_HISTORY
  facts.has_predecessor = facts.previous ~= NO_HISTORY
  facts.needs_replicas = given.followed ~= '-'
  facts.is_followed = given.followed == history
  facts.replicas = given.replicas
  facts.linked_since = digits(now - given.linked_ms * 1000)
  facts.caller = {
    history = string.match(known, '^%x+'),
    is_new = known == '',
    knew_this = known == history,
    knew_other = known ~= '' and known ~= history,
    name = given.name,
    longest = facts.longest > recorded and given.longest or nil,
  }

  if given.dated_history == history then facts.sole_since = digits(now - given.sole_for_ms * 1000) end

  local is_recorded = record and record.history == history
  if given.node_history == history then
    facts.node = given.node
    facts.is_lock_slot = scope == 'slot'
  else
    facts.lineage = read_lineage(key)
    if scope == 'shard' and not is_recorded and not facts.caller.knew_this then
      facts.node, facts.earlier_since = search_former_homes(given.former_homes, facts)
    end
  end
  facts.marks = string.match((facts.lineage or facts.node).ancestors or '', '!.*;') or ''
  if facts.node and record and record.state ~= PRISTINE then facts.own_pause = read_inherited(key, record) end
  -- Every slot of a cluster gets here once an hour, so it reads no more INFO than it needs.
  if facts.is_lock_slot and (is_recorded or not record) then return facts end

  local server, stats = info_section('server'), info_section('stats')
  facts.run = string.match(server, 'run_id:(%x+)')
  facts.bytes_read = string.match(stats, 'total_net_repl_input_bytes:(%d+)')
  if is_recorded then return facts end

  facts.has_evicted = string.find(stats, 'evicted_keys:[1-9]')
  -- A flush deletes the records too, so a new client finds its only trace in the statistics.
  facts.has_flushed = string.find(info_section('commandstats'), 'cmdstat_flush%a+:calls=[1-9]')
  -- The uptime may be rounded up.
  local seconds = string.match(server, 'uptime_in_seconds:(%d+)')
  facts.started = digits(now - math.max(0, (seconds or 0) - 1) * 1000000)
  facts.is_restart = is_restart(facts, replication)
  return facts
end
--#file gate.lua unchanged
--#file inherit.lua
-- inherit.lua: how a cluster slot takes over its node's failover pause, and drops it again when a
-- proof has ended it. No I/O. An inherited pause has the slot's own in its field `replaces`.

--#include records.lua

-- `pause` as the slot's, in place of `own`, which is nil if the slot had no pause of its own.
local function inherit(pause, own, node)
  own = own or { since = pause.since, state = PRISTINE }
  return { since = pause.since, state = pause.state, replaces = pause.since == node.since and own or nil }
end

-- The slot's `own` pause if it began after the node's, as it does when the slot has come from a
-- paused server. Otherwise the node's.
local function later_pause(own, node, now)
  local is_later = own.state ~= PRISTINE and node.state ~= UNCONFIRMED
    and (node.state == PRISTINE or own.since > node.since)
  if not is_later then return { since = node.since, state = node.state } end
  return { since = own.since > now and now or own.since, state = own.state }
end

-- The slot's recorded `pause`, after what has happened to the node's pause that it inherited.
local function follow_node(pause, facts)
  local node, own = facts.node, facts.own_pause
  if not (node and node.is_passed and own) then return pause end
  if pause.state == UNCONFIRMED then
    -- The slot waits for replicas only because its node did. Once the node's pause has begun, the
    -- slot inherits it, so that a proof ends both. A `node` from before that wait changes nothing.
    local is_stale = node.since < pause.since and node.lifted < pause.since
    if node.state == UNCONFIRMED or is_stale then return pause end
    return inherit(later_pause(own, node, facts.now), own, node)
  end
  -- The node's start may have moved forward since the slot inherited it (see marks.lua).
  return pause.since <= node.lifted and later_pause(own, node, facts.now) or pause
end

-- The pause of a slot whose record has another replication id than its node, or nil if the slot
-- came from a server in its pause. `is_own`: the id is one that this node had before.
local function pause_from_node(facts, is_own)
  local record, node = facts.record, facts.node
  if not record then return inherit(node, nil, node) end
  if is_own then
    -- The node's pause covers a wait for replicas that the slot had only inherited.
    local own = record.state == UNCONFIRMED and facts.own_pause or record
    return inherit(later_pause(own, node, facts.now), own, node)
  end
  -- Twice the pause is required, since the server that the slot came from has another clock.
  local is_over = record.state == BEGUN and facts.now - record.since > 2000 * facts.longest
  if record.state == PRISTINE or is_over then
    -- Either the slot came with all its locks, or this node has restarted with old data. To cover
    -- the restart, the slot takes the node's pause, or else one that began at the node's start.
    local from_start = { since = facts.started, state = BEGUN }
    return inherit(node.state == PRISTINE and from_start or node, nil, node)
  end
end
--#file lineage.lua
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
  -- If an older client has replaced the era record, the previous pause is no longer known.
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
  if is_same_primary then lineage.former_run, cause = nil, nil end

  lineage.ancestors = with_counts(lineage.ancestors or '', facts)
  lineage.history, lineage.run, lineage.cause = facts.history, facts.run, cause or lineage.cause
  if caller.longest then lineage.longest, lineage.setter = caller.longest, caller.name end
  return lineage, is_same_primary
end
--#file marks.lua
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
--#file no_gate.lua unchanged
--#file preview.lua unchanged
--#file prove.lua
-- prove.lua: ends the failover pause, after the client has checked at the previous primary that
-- this server has all its writes.
--
-- KEYS[1] era      the server's era record (see era_record.lua and records.lua)
-- ARGV[1] history  the replication id that was checked
-- ARGV[2] run      the run_id of the previous primary
-- ARGV[3] found    how many replicas have both replication ids, including the previous primary
-- ARGV[4] replicas the client's `acknowledged_by`
-- returns 1 the pause is ended, 0 the records no longer wait for this proof, -1 too few replicas

--#include role.lua
--#include clock.lua
--#include records.lua
--#include marks.lua

local info, refusal = read_replication()
if refusal then return refusal end
local now_us, failure = read_clock()
if failure then return failure end
local key, history = KEYS[1], ARGV[1]
local record, lineage = read_era(key), read_lineage(key)
-- Another failover may have happened since the check.
if not string.find(info, 'master_replid:' .. history, 1, true) then return 0 end
if not record or record.history ~= history or record.state ~= BEGUN then return 0 end
if lineage.history ~= history or lineage.former_run ~= ARGV[2] then return 0 end

-- The replicas that were not found may have acknowledged leases of another primary in between. The
-- proof ends the pause for all clients, so it must satisfy those that left the marks too.
local marks = lineage.ancestors or ''
local marked = math.max(mark_of(marks, record.since, 0), mark_of(marks, lineage.former_since, 0))
if tonumber(ARGV[3]) < math.max(tonumber(ARGV[4]), marked) then return -1 end

lineage.former_run, lineage.lifted = nil, record.since
local former = { since = lineage.former_since, state = lineage.former_state }
write_era(key, history, carried_over(former, record.longest, now_us), record.longest, KEPT_MS)
write_lineage(key, lineage)
return 1
--#file records.lua
-- records.lua: reads and writes an era record (see era_record.lua), and the two records beside it.
-- A pause is a table { since, state }, with the field `short_end` if it ends early (see
-- short_pause.lua).
--
-- A lineage record is "<history> <run> <ancestors> <cause> <former run> <former since> <former
-- state> <lifted> <longest> <setter>", with "-" for an empty field:
--   history, run  the server's replication id and run_id
--   ancestors     its earlier replication ids, newest first, separated by commas. Byte counts
--                 follow as further items, "#<last 16 digits of an id>=<bytes>;": how much
--                 the primary with that id had read as a replica. Older clients copy this list and
--                 may cut it short, so each count names its id and ends with ';'. The last item
--                 holds the marks of marks.lua
--   cause         why its last failover pause began
--   former ...    while a proof may still end the pause: the run_id of the previous primary, and
--                 the start and state of that primary's pause
--   lifted        the start of the pause that a proof has ended
--   setter        the client that raised the length of the pause to <longest> ms
--
-- The record `inherited` keeps a slot's own pause while the slot has its node's (see inherit.lua):
-- "<history> <since of the inherited pause> <own since> <own state>".
--
-- These two keys are not in KEYS, so that an ACL that allows only the era key loses only the proof.

--#include era_record.lua

-- 400 days, so that even a yearly job finds the records, and begins no pause.
local KEPT_MS = 34560000000
-- The pause waits for replicas, has begun, or is not needed because no grant is known to be lost.
local UNCONFIRMED, BEGUN, PRISTINE = '0', '1', '2'
local LINEAGE_FIELDS = { 'history', 'run', 'ancestors', 'cause', 'former_run', 'former_since',
  'former_state', 'lifted', 'longest' }

local function get(key)
  local text = key and redis.pcall('GET', key)
  return type(text) == 'string' and text or ''
end

-- Lua drops digits when it formats a time in microseconds by itself.
local function digits(number) return string.format('%.0f', number) end

-- The key `name` in the slot of the era key `key`.
local function beside(key, name) return key and string.sub(key, 1, -4) .. name end

-- Returns { history, over, since, longest, state }, which is a pause too, or nil without a record.
local function read_era(key)
  local history, over, since, longest, state = parse_era(get(key))
  return history and { history = history, over = tonumber(over), since = since, longest = tonumber(longest), state = state }
end

local function write_era(key, history, pause, longest, kept)
  local over = pause.since
  if pause.state == UNCONFIRMED then
    over = string.rep('9', 16)
  elseif pause.state == BEGUN then
    over = pause.short_end or digits(pause.since + (longest + 1) * 1000)
  end
  local record = table.concat({ history, over, pause.since, digits(longest), pause.state }, ' ')
  -- A server at maxmemory accepts SET only from a script that has already written.
  redis.call('PEXPIRE', key, digits(kept))
  redis.call('SET', key, record, 'PX', digits(kept))
end

local function read_lineage(key)
  local pattern = '^' .. string.rep('(%S+) ', #LINEAGE_FIELDS) .. '(.*)$'
  local words, lineage = { string.match(get(beside(key, 'lineage')), pattern) }, {}
  for at, name in ipairs(LINEAGE_FIELDS) do lineage[name] = words[at] ~= '-' and words[at] or nil end
  lineage.setter = words[#LINEAGE_FIELDS + 1]
  return lineage
end

-- Returns the text of the record.
local function write_lineage(key, lineage)
  local text = ''
  for _, name in ipairs(LINEAGE_FIELDS) do text = text .. (lineage[name] or '-') .. ' ' end
  text = text .. (lineage.setter or '')
  redis.pcall('SET', beside(key, 'lineage'), text, 'PX', digits(KEPT_MS))
  return text
end

-- The slot's own pause, if the one in its era `record` is inherited. An older client may keep no
-- such record, and then the inherited pause stays.
local function read_inherited(key, record)
  local pattern = '^' .. record.history .. ' ' .. record.since .. ' (%d+) ([012])$'
  local since, state = string.match(get(beside(key, 'inherited')), pattern)
  return since and { since = since, state = state }
end

local function write_inherited(key, history, pause, kept)
  local record = table.concat({ history, pause.since, pause.replaces.since, pause.replaces.state }, ' ')
  redis.pcall('SET', beside(key, 'inherited'), record, 'PX', digits(kept))
end

-- The ms until the longest lease, counted from `since`, has ended.
local function leases_left(since, longest, now)
  return math.max(0, math.floor((since - now) / 1000) + longest + 1)
end

-- The ms for which `pause` still keeps free locks from being granted.
local function pause_left(pause, longest, now)
  if pause.state == PRISTINE then return 0 end
  return pause.state == UNCONFIRMED and longest or leases_left(pause.since, longest, now)
end

-- The pause after a change of replication id that lost no write. An unfinished pause goes on.
-- PRISTINE is kept only while a returning client may still turn it into a pause, because it also
-- makes a slot from another server pause.
local function carried_over(pause, longest, now)
  local since = pause.since > now and now or pause.since
  return { since = since, state = now - since > 1000 * (longest + 1) and BEGUN or pause.state }
end
--#file restore.lua unchanged
--#file short_pause.lua
-- short_pause.lua: ends the pause of a single server early, if the server has restarted with its
-- data and no client finds a write missing. In doubt, the pause is whole.
--
-- Only <over> of the era record changes. <since> and <longest> stay those of the whole pause, so a
-- caller that does not ask for the short pause writes the whole one again, as older clients do.
-- The numbers are the rows of the table in docs/internals/protocol.md.

--#include facts.lua

local SHORT_PAUSE_US = '$SHORT_PAUSE_US'
-- No default lease is longer, so a server of this age has lost none that still runs.
local OLD_SERVER_US = 60000000

-- The ms until the lease of `write` ends, or 0 if its token does not hold the lock.
local function lease_left(write, now)
  local holder = get(write.lock_key)
  if holder == write.token then return redis.call('PTTL', write.lock_key) end
  local ends = string.find(holder, '^~group:') and redis.pcall('ZSCORE', write.shares_key, write.token)
  return type(ends) == 'string' and ends - now / 1000 or 0
end

-- Whether the lease of `write` lacks its last extension. It also looks too short if this request
-- has waited, which only its end on the server's clock tells apart. A greater gap than the short
-- pause may be a jump of that clock.
local function lacks_extension(write, now)
  if write.needed_ms == 0 then return false end
  local left = lease_left(write, now)
  local gap = write.needed_ms - left
  if gap <= 0 then return false end
  return not write.needed_end or now / 1000 + left < write.needed_end or gap * 1000 > SHORT_PAUSE_US
end

local function has_lost_write(writes, now)
  if not writes[1] then return false end
  local uptime = string.match(info_section('server'), 'uptime_in_seconds:(%d+)') or now
  local before_start = now - (uptime + 1) * 1000000
  local newest_kept = 0
  for _, write in ipairs(writes) do
    local fence = write.fence
    local recorded = tonumber(string.match(get(write.grant_key), '^%d+') or '')
    local is_lower = recorded and recorded < fence or not recorded and write.has_record
    -- A file has all writes up to some point, so a grant that it has kept vouches for earlier ones.
    -- Their records may be gone because another client has released the lock by its token.
    if is_lower and fence > newest_kept then return true end
    if recorded and (recorded == fence or recorded < before_start) then newest_kept = math.max(newest_kept, recorded) end
    if lacks_extension(write, now) then return true end
  end
  return false
end

-- Whether the server's process has loaded data from its own disk, and has never been a replica.
local function has_reloaded(facts)
  if facts.has_predecessor or (facts.bytes_read or '0') ~= '0' then return false end
  if string.find(info_section('server'), '_mode:cluster', 1, true) then return false end
  local persistence = info_section('persistence')
  -- An emptied server has an append-only file too, but its size counts only after a rewrite.
  local has_read_aof = string.find(persistence, 'aof_base_size:[1-9]')
    and string.find(persistence, 'aof_last_rewrite_time_sec:-1', 1, true)
  return has_read_aof or string.find(persistence, 'rdb_last_load_keys_%a+:[1-9]')
end

-- A short pause ends before the longest lease does, which is how the record shows that it is short.
local function latest_end(since, longest) return since + longest * 1000 - 1 end

-- The end of a short pause that another call has recorded, or nil if that pause is whole.
local function recorded_end(record, pause, now)
  local latest = latest_end(record.since, record.longest)
  if record.state ~= BEGUN or record.since ~= pause.since or record.over > latest then return end -- 22
  if record.over < latest then return record.over end -- 23
  -- The short leases of earlier callers have cut the pause, so it begins again.
  return now + SHORT_PAUSE_US -- 24
end

-- The end of the short pause that this call begins, or nil if it begins the whole one.
local function new_end(facts, given, now)
  if not given.may_begin_short or facts.caller.knew_this or not has_reloaded(facts) then return end -- 25
  local over = now + SHORT_PAUSE_US -- 28
  if now - facts.started > OLD_SERVER_US then over = now end -- 27
  if facts.record and facts.record.over > over then return end -- 26
  return over
end

-- Returns <over> of a short pause, or nil for the whole one.
local function short_pause_end(facts, pause, is_same_primary, given)
  if not given.accepts_short or pause.state ~= BEGUN then return end -- 20
  local now = tonumber(facts.now)
  if has_lost_write(given.writes, now) then return end -- 21
  local over
  if facts.record and (facts.record.history == facts.history or is_same_primary) then
    over = recorded_end(facts.record, pause, now)
  else
    over = new_end(facts, given, now)
  end
  return over and digits(math.min(over, latest_end(pause.since, facts.longest)))
end
--#file stale_entries.lua unchanged
--#file flight/acquire.lua unchanged
--#file flight/invalidate.lua unchanged
--#file flight/newest.lua unchanged
--#file flight/store.lua unchanged
--#file acquire.lua unchanged
--#file acquire_batch.lua unchanged
--#file adopt.lua unchanged
--#file extend.lua
-- extend.lua: replace the length of the lease. Never recreates an expired lock.
--
-- KEYS    lock, queue, seen, grant (see keys.lua)
-- ARGV[1] token   owner token of the holder
-- ARGV[2] expiry  ms from now; replaces the remaining time, even if that is longer
-- ARGV[3] kept    ms for which the grant record is kept
-- ARGV[4] seen_end  optional: the condition for shortening the lease (see stale_cut.lua)
-- ARGV[5] fence   of a quorum's holder (see raise_fence.lua); `seen_end` may then be empty
-- ARGV[6] reports_time  optional: see extended.lua; `seen_end` and `fence` may then be empty
-- returns 1 or -server time ms: it lasts for expiry; 0 not ours; or the end of a lease that was not
--         shortened

--#include extended.lua
--#include keys.lua
--#include role.lua
--#include stale_cut.lua
--#include touch.lua

local holder = try('GET', lock)
if type(holder) == 'table' then return holder end
local failure = touch_record(grant, ARGV[3], holder == ARGV[1]) or select(2, read_replication())
if failure then return failure end
if holder ~= ARGV[1] then return 0 end
local before = call('PTTL', lock)
local lease_end = unseen_end(ARGV[4] ~= '' and ARGV[4], before, ARGV[2])
if lease_end then return lease_end end
local carried = ARGV[5] ~= '' and ARGV[5]
if carried then
  --#include raise_fence.lua
  raise_fence(grant, carried)
end
local reply = extended_reply(ARGV[6])
call('PEXPIRE', lock, ARGV[2])
if before >= 0 and before <= tonumber(ARGV[2]) then return reply end

--#include watchers.lua
-- The lease now ends earlier than the waiters expect.
hint_first(ARGV[2])
return reply
--#file hand_to.lua unchanged
--#file holders.lua unchanged
--#file inspect.lua unchanged
--#file lock_only.lua unchanged
--#file release.lua
-- release.lua: release the lock, or leave the queue. Hands the lock to the next live waiter in the
-- same step.
--
-- KEYS    lock, queue, seen, grant (see keys.lua)
-- ARGV[1] token   owner token of this acquisition
-- ARGV[2] waiter  this acquisition's entry in the queue, to be taken out; absent or '-': it never
--                 queued; empty: it never queued, but may be restoring its lock at this server
-- ARGV[3] kept    ms to which the life of the grant record is cut if the lock becomes free; absent:
--                 it keeps its life
-- ARGV[4] first   the entry that the queue may have instead of `waiter`
-- ARGV[5] fence   of a quorum's holder (see raise_fence.lua); `kept` and `first` may then be empty
-- returns 1 it was ours and is released, 0 it was not ours (only the queue entry was removed)

--#include keys.lua
local me, kept = ARGV[2] ~= '-' and ARGV[2], ARGV[3] ~= '' and ARGV[3]

local holder = try('GET', lock)
local is_ours = holder == ARGV[1]
if is_ours and ARGV[5] then
  --#include raise_fence.lua
  raise_fence(grant, ARGV[5])
end
local waiting = is_ours and not me and try('ZCARD', queue)
-- If nobody waits, nothing is handed off, so the failover check below is not needed.
if waiting == 0 then
  if kept then try('PEXPIRE', grant, kept) end
  return call('DEL', lock)
end

--#include clock.lua
--#include gate.lua
local now_us, failure = read_clock()
if failure then return failure end
local pause_left, refusal = read_pause(now_us)
if refusal then return refusal end

local rank
if me and me ~= '' then
  rank = call('ZRANK', queue, me)
  call('ZREM', queue, me)
  call('ZREM', seen, me)
  if ARGV[4] and ARGV[4] ~= '' then
    rank = rank or call('ZRANK', queue, ARGV[4])
    call('ZREM', queue, ARGV[4])
  end
end

if is_ours and not pause_left then
  --#include hand_to.lua
  -- If `queue` holds another type, `head` is an error, which counts as an empty queue.
  local head, was_first, known, flights = try('ZPOPMIN', queue), true, {}, nil
  while head[1] do
    local waiter, waited_us = head[1], now_us - head[2]
    -- The rest of the old lease, if the waiters behind may be sleeping until it ends.
    local expected = waiting ~= 1 and waited_us > SLOW_US and call('PTTL', lock)
    -- The literal search comes first, because the pattern backtracks on the entry of a mutex.
    if waiting ~= 1 and string.find(waiter, '~flight:', 1, true)
      and string.find(waiter, '$QUEUE_ENTRY~flight:') and type(try('ZCARD', queue)) == 'number' then
      --#include newest.lua
      call('ZADD', queue, head[2], waiter)
      flights = flights or {}
      local newest, ticket = newest_flight(flights)
      call('ZREM', queue, newest)
      was_first, waiter, waited_us = was_first and newest == waiter, newest, now_us - ticket
    end
    local successor, channel = hand_to(waiter, waited_us, now_us, known)
    if successor and expected then
      --#include watchers.lua
      local lasts = call('PTTL', lock)
      hint_first(lasts, was_first and lasts >= expected and channel)
    end
    if successor then return 1 end
    -- This waiter is dead, so try the next. If that one gets the lock, both waiters that watched
    -- the lease may be gone, so `was_first` is cleared and hint_first notifies two processes.
    head, was_first = try('ZPOPMIN', queue), false
  end
  if kept then try('PEXPIRE', grant, kept) end
  return call('DEL', lock)
end

--#include watchers.lua
if pause_left then
  -- In the failover pause there is no hand-off, because the server may have forgotten a grant.
  if is_ours then
    call('DEL', lock)
    --#include last_grant.lua
    -- Remove the token from the grant record, so that a restore still in flight is refused.
    local fence, granted = last_grant()
    if granted == holder then call('SET', grant, fence .. ' 0 ', 'PX', '$FENCE_RETENTION_MS') end
  end
  -- The first waiters ask at once: they may not wait for the pause, or a proof may have ended it.
  if is_ours or rank == 0 then hint_first(1) end
elseif rank == 0 then
  -- The waiter that left was a watcher, so a message passes that job to the next.
  hint_first(0, channel_of(me))
elseif rank then
  local first, second, second_rank = watchers(channel_of(me), math.min(rank, 10000))
  local was_second = first and channel_of(first) ~= channel_of(me) and (not second or second_rank >= rank)
  if was_second then hint_first(0) end
end
return is_ours and 1 or type(holder) == 'table' and holder or 0
--#file release_batch.lua unchanged
--#file renew.lua unchanged
--#file renew_batch.lua unchanged
--#file skip_pause.lua unchanged
--#file take_over.lua unchanged
--#file once_begin.lua unchanged
--#file once_end.lua unchanged
--#file share/acquire.lua unchanged
--#file share/admit.lua unchanged
--#file share/adopt.lua unchanged
--#file share/group.lua
-- group.lua: the holders of a shared lock. A script calls `load_group`, changes the group with the
-- functions here, and must call `save` before it returns.
--
-- A share's owner token is "~share:<weight>:<limit>:<unique>". A sole share is stored like a mutex.
-- From the second share on, the lock key holds "~group:<time>" and expires with the longest lease.
--
-- The last two KEYS are
-- shares  sorted set: token -> server time in ms at which its lease ends, and for each distinct
--         limit: limit -> the sum of those holders' weights, negated. It counts only while the lock
--         key names a group
-- labels  hash: token -> "<fence> <label>", for holders with a label
--
-- A group is a table:
--   holder, is_group          the value of the lock key, and whether that names a group
--   now_us, now              the server's time, as text in us and as a number in ms
--   weights, stored_weights  the sum of weights for each limit: now, and as `shares` has it
--   ends, stored_end         when the longest lease ends: now (nil: to be read again), and as the
--                            lock key has it (nil: the key has to be written)
--   fence, new_owner         the last fence, and the rest of the grant record if that is new
--   retention                the ms by which the grant record outlives the longest lease
--   covered_end              after a renewal, the end of the lease that the record was kept for
--   messages                 the arguments of each `publish` that `save` has to make
--   needs_hint, led          whether the first waiters may sleep past the end of a lease, and the
--                            argument for `hint_first`

--#include keys.lua
--#include last_grant.lua
--#include publish.lua

local shares, labels = KEYS[#KEYS - 1], KEYS[#KEYS]
local SHARE, GROUP, GROUP_LABEL = '^~share:(%d+):(%d+):', '~group:', 'shares'

local function text(number) return string.format('%.0f', number) end

-- The label in `owner`, which is " <length of token> <token><label>".
local function label_of(owner, token) return string.sub(string.match(owner, '^ %d+ (.*)'), #token + 1) end

-- As `last_grant`, but a missing or malformed record has the fence 0.
local function last_fence()
  local fence, token, label = last_grant()
  if not fence or #fence ~= 16 then return '0', '', '' end
  return fence, token, label
end

local function count(group, token, sign)
  local weight, limit = string.match(token, SHARE)
  local sum = (group.weights[limit] or 0) + sign * weight
  group.weights[limit] = sum > 0 and sum or nil
end

local function close_if_empty(group)
  if next(group.weights) then return end
  call('DEL', lock, shares, labels)
  group.holder, group.is_group, group.stored_weights = false, false, {}
end

-- Reads the holders, and drops the expired ones. `holder` is the value of the lock key.
local function load_group(holder, now_us)
  local now_ms = string.sub(now_us, 1, -4)
  local group = { holder = holder, is_group = false, now_us = now_us, now = tonumber(now_ms), weights = {},
    stored_weights = {}, retention = '$FENCE_RETENTION_MS', messages = {}, needs_hint = false }
  -- A group whose `shares` is missing (evicted) is no group here. Its lock key then counts as an
  -- exclusive holder, so it admits nobody until it expires.
  local highest = holder and string.sub(holder, 1, #GROUP) == GROUP
    and tonumber(call('ZRANGE', shares, '-1', '-1', 'WITHSCORES')[2] or '')
  if not highest then return group end
  group.is_group, group.ends, group.stored_end = true, highest, highest
  -- Scores can be too low after a slot has moved: share_only.lua has lengthened the lock key alone
  -- and marked it with "!", or this server's clock is ahead. Only the key's TTL is right then.
  local key_end = group.now + call('PTTL', lock)
  local is_marked, outlives_scores = string.sub(holder, -1) == '!', key_end > highest + 1
  -- If this server's clock is behind, the key expires before the scores, and `save` lengthens it.
  if key_end < highest - 1 then group.stored_end = key_end end
  if is_marked or outlives_scores then
    for _, token in ipairs(call('ZRANGE', shares, '0', '+inf', 'BYSCORE')) do
      call('ZADD', shares, 'GT', text(key_end + 1), token)
    end
    group.holder, group.ends, group.stored_end = string.match(holder, '^[^!]*'), nil, nil
  end
  -- The sums have negative scores, so they come before the expired holders.
  local rows = call('ZRANGE', shares, '-inf', '(' .. now_ms, 'BYSCORE', 'WITHSCORES')
  for at = 1, #rows, 2 do
    local member, score = rows[at], tonumber(rows[at + 1])
    if score < 0 then
      group.weights[member], group.stored_weights[member] = -score, -score
    else
      call('ZREM', shares, member)
      try('HDEL', labels, member)
      count(group, member, -1)
    end
  end
  close_if_empty(group)
  return group
end

local function holds(group, token)
  return group.holder == token or (group.is_group and call('ZSCORE', shares, token) and true)
end

-- Whether `token` may join the holders: all weights together must stay within every limit.
local function fits(group, token)
  if not group.holder then return true end
  local weight, limit = string.match(token, SHARE)
  if not weight then return false end
  local used, least = tonumber(weight), tonumber(limit)
  if not group.is_group then
    local other_weight, other_limit = string.match(group.holder, SHARE)
    return other_weight and used + other_weight <= math.min(least, tonumber(other_limit))
  end
  for other_limit, sum in pairs(group.weights) do
    used, least = used + sum, math.min(least, tonumber(other_limit))
  end
  return used <= least
end

-- Lengthens the lease of `token` to `lease` ms. An open group gains `token` if it is new.
local function lengthen(group, token, lease)
  if group.is_group then
    local ends = group.now + lease + 1
    if call('ZADD', shares, 'GT', text(ends), token) == 1 then count(group, token, 1) end
    group.ends = group.ends and math.max(group.ends, ends)
  elseif call('PTTL', lock) < tonumber(lease) then
    call('PEXPIRE', lock, lease)
  end
end

-- Makes the lease of the holder `token` end in `lease` ms, even if that shortens it.
local function replace_lease(group, token, lease)
  if group.is_group then
    call('ZADD', shares, text(group.now + lease + 1), token)
  else
    call('PEXPIRE', lock, lease)
  end
  group.ends, group.needs_hint, group.led = nil, true, nil
end

local function set_label(token, fence, label)
  if label ~= '' then try('HSET', labels, token, fence .. ' ' .. label) end
end

-- Turns a free lock or a sole share into a group.
local function open_group(group)
  -- An earlier group's keys remain if its lock key has expired, or was released by force.
  call('DEL', shares, labels)
  local first, left = group.holder, call('PTTL', lock)
  group.holder, group.is_group, group.ends, group.stored_end = GROUP .. group.now_us, true, 0, nil
  if not first then return end
  lengthen(group, first, left < 0 and '$FENCE_RETENTION_MS' or left)
  if group.new_owner then return set_label(first, group.fence, label_of(group.new_owner, first)) end
  local fence, token, label = last_fence()
  if token == first then set_label(first, fence, label) end
end

-- The grant record must name the lock key's value, or a waiting mutex takes it for a foreign lock,
-- and a valid mutex cannot restore its lock over a stale group.
local function record(group, fence, label)
  group.fence = fence
  group.new_owner = ' ' .. #group.holder .. ' ' .. group.holder .. (group.is_group and GROUP_LABEL or label)
end

-- Keeps the grant record for `kept` ms, for a holder that renews `lease` ms. `save` keeps it for
-- longer if another holder has a longer lease.
local function keep_record(group, kept, lease)
  call('PEXPIRE', grant, kept)
  group.covered_end, group.retention = group.now + lease + 1, kept - lease
end

-- Grants `lease` ms to `token`, which holds the lock already or fits. Returns the fence.
local function give(group, token, label, lease)
  if not group.holder then
    call('SET', lock, token, 'PX', lease)
    group.holder = token
  else
    if group.holder ~= token and not group.is_group then open_group(group) end
    lengthen(group, token, lease)
  end
  -- Fences stay text, because formatting a number costs almost as much as a command.
  local last = group.fence or last_fence()
  record(group, last < group.now_us and group.now_us or text(last + 1), label)
  if group.is_group then set_label(token, group.fence, label) end
  return group.fence
end

-- Removes `token` from the holders. Returns whether it was one.
local function leave(group, token)
  if group.holder == token then
    group.holder = false
    return call('DEL', lock) == 1
  end
  if not group.is_group or call('ZREM', shares, token) == 0 then return false end
  try('HDEL', labels, token)
  count(group, token, -1)
  group.ends = nil
  close_if_empty(group)
  return true
end

-- The ms until the first lease ends, which is when a permit may become free without a release.
local function first_lease_left(group)
  local first = group.is_group
    and call('ZRANGE', shares, '0', '+inf', 'BYSCORE', 'LIMIT', '0', '1', 'WITHSCORES')[2]
  return first and math.max(1, first - group.now) or call('PTTL', lock)
end

-- Stores the changes. Grants are published last, so that a refused command leaves none unrecorded.
local function save(group, queue_exists)
  local group_end, stored_end = group.ends, group.stored_end
  if group.is_group then
    for limit, sum in pairs(group.weights) do
      if group.stored_weights[limit] ~= sum then call('ZADD', shares, text(-sum), limit) end
    end
    for limit in pairs(group.stored_weights) do
      if not group.weights[limit] then call('ZREM', shares, limit) end
    end
    group_end = group_end or tonumber(call('ZRANGE', shares, '-1', '-1', 'WITHSCORES')[2])
    if group_end ~= stored_end then
      call('SET', lock, group.holder, 'PXAT', text(group_end))
      local kept = text(group_end - group.now + '$FENCE_RETENTION_MS')
      call('PEXPIRE', shares, kept)
      try('PEXPIRE', labels, kept)
      -- A waiting mutex sleeps until the lock key expires, which is now earlier.
      if stored_end and group_end < stored_end then group.needs_hint, group.led = true, nil end
    elseif group.new_owner then
      try('PEXPIRE', labels, text(group_end - group.now + '$FENCE_RETENTION_MS'))
    end
  end
  if group.new_owner then
    local left = group.is_group and group_end - group.now or math.max(0, call('PTTL', lock))
    call('SET', grant, group.fence .. group.new_owner, 'PX', text(left + group.retention))
  elseif group.is_group and group.covered_end and group.covered_end < group_end then
    call('PEXPIRE', grant, text(group_end - group.now + group.retention))
  end
  for _, message in ipairs(group.messages) do publish((table.unpack or unpack)(message)) end
  if group.needs_hint and queue_exists and group.holder then
    --#include watchers.lua
    hint_first(math.max(1, first_lease_left(group)), group.led)
  end
end
--#file share/list_holders.lua unchanged
--#file share/release.lua unchanged
--#file share/renew.lua
-- share/renew.lua: lengthen or replace the lease of a share, and admit the waiters that fit. Never
-- recreates an expired share.
--
-- KEYS    lock, queue, seen, grant (see keys.lua), then shares, labels (see group.lua)
-- ARGV[1] token     owner token of the holder
-- ARGV[2] expiry    ms from now
-- ARGV[3] kept      ms for which the grant record is kept
-- ARGV[4] replaces  present: the lease lasts for expiry even if that shortens it
-- ARGV[5] seen_end  optional: the condition for shortening the lease (see stale_cut.lua)
-- ARGV[6] reports_time  optional: see extended.lua; `seen_end` may then be empty
-- returns 1 or -server time ms: it lasts for expiry at least; 0 not ours; or the end of a lease
--         that was not shortened

--#include clock.lua
--#include extended.lua
--#include group.lua
--#include role.lua
--#include touch.lua
local token, expiry, kept = ARGV[1], ARGV[2], ARGV[3]

local reply = extended_reply(ARGV[6])
local now_us, failure = read_clock()
failure = failure or touch_record(grant, kept, false) or select(2, read_replication())
if failure then return failure end
local holder = try('GET', lock)
if type(holder) == 'table' then return holder end
local queue_exists, pause_left = call('EXISTS', queue) == 1, nil
if queue_exists then
  --#include gate.lua
  pause_left, failure = read_pause(now_us)
  if failure then return failure end
end

local group = load_group(holder, now_us)
local is_ours, lease_end = holds(group, token), nil
if is_ours then keep_record(group, kept, expiry) end
if is_ours and not ARGV[4] then
  lengthen(group, token, expiry)
elseif is_ours then
  --#include stale_cut.lua
  local left = group.is_group and call('ZSCORE', shares, token) - group.now - 1 or call('PTTL', lock)
  lease_end = unseen_end(ARGV[5] ~= '' and ARGV[5], left, expiry)
  if not lease_end then replace_lease(group, token, expiry) end
end
if queue_exists and not pause_left then
  --#include admit.lua
  admit(group)
end
save(group, queue_exists)
return lease_end or is_ours and reply or 0
--#file share/restore.lua
-- share/restore.lua: a valid holder restores its share during the failover pause, whatever the
-- limit. It proves nothing about other holders, so it never ends the pause for the lock.
--
-- KEYS    lock, queue, seen, grant, era, shown (see keys.lua and era.lua), then shares, labels
-- ARGV[1] to ARGV[6] as in the mutex's restore.lua
-- returns 1 it lasts for expiry at least, 0 not ours

--#include clock.lua
--#include era.lua
--#include group.lua
--#include stale_entries.lua
--#include touch.lua
local token, expiry, kept, own_fence = ARGV[1], ARGV[2], ARGV[4], tonumber(ARGV[5])

local now_us, failure = read_clock()
if failure then return failure end
local holder = try('GET', lock)
failure = touch_record(grant, kept, false) or type(holder) == 'table' and holder
if failure then return failure end
local queue_exists = call('EXISTS', queue) == 1
local left, pause, history, refusal = server_pause(KEYS[5], now_us)
if refusal then return refusal end
local group = load_group(holder, now_us)

local function restore()
  if holds(group, token) then
    keep_record(group, kept, expiry)
    lengthen(group, token, expiry)
    return true
  end
  -- If a mutex has restored this lock, no share can have been valid beside it.
  if not (left and left > 0 and history == ARGV[6]) or try('GET', KEYS[6]) == pause then return false end
  local fence, granted = last_fence()
  -- Later shares come and go beside this one. Only a later exclusive grant shows that it has ended.
  local was_shared = string.find(granted, SHARE) or string.sub(granted, 1, #GROUP) == GROUP
  if tonumber(fence) > own_fence and not was_shared then return false end
  if group.holder and not group.is_group and not string.find(holder, SHARE) then
    -- The server has missed the release of this mutex, or of the reservation for a polling one. Any
    -- other value is a foreign lock, which stays.
    if not (is_reserved(holder) or granted == holder) then return false end
    group.holder = false
  end
  if not group.is_group then open_group(group) end
  lengthen(group, token, expiry)
  set_label(token, ARGV[5], label_of(ARGV[3], token))
  record(group, text(math.max(tonumber(fence), own_fence)))
  remove_entries(token)
  return true
end

local is_ours = restore()
save(group, queue_exists)
return is_ours and 1 or 0
--#file share/share_only.lua unchanged
--#file calls.lua unchanged
--#file channel_of.lua unchanged
--#file clock.lua unchanged
--#file enqueue.lua unchanged
--#file extended.lua
-- extended.lua: the reply to an extension that has succeeded.

-- 1, or the negated server time in ms if the client asks for that. Call this before the write, so
-- that the lease lasts for its whole length from that time on.
local function extended_reply(reports_time)
  if not reports_time then return 1 end
  --#include clock.lua
  local now_us = read_clock()
  return now_us and -tonumber(string.sub(now_us, 1, -4)) or 1
end
--#file fence.lua unchanged
--#file hint_all.lua unchanged
--#file keep_waiting.lua unchanged
--#file keys.lua
-- keys.lua: the keys of a lock, and the formats of their contents.
--
-- KEYS[1] lock    the lock record: a string, the owner token of the holder
-- KEYS[2] queue   sorted set: waiter -> ticket (server time in us at first arrival)
-- KEYS[3] seen    sorted set: waiter that polls -> server time in ms until which it counts as alive
--                 (and "~bookmark": see watchers.lua)
-- KEYS[4] grant   string: the last grant, "<fence> <length of token> <token><label>"
--
-- A queue entry is "<expiry ms> <expiry + fence retention ms> <length of token> <channel> <id>
-- <token><label>". A polling waiter has "-<window ms>" as its channel. The digits of <id> before
-- its last 14 are the waiter's block time in seconds; without them it has no limit.

--#include calls.lua
local lock, queue, seen, grant = KEYS[1], KEYS[2], KEYS[3], KEYS[4]

-- The TTL of `queue` and `seen`. It is longer than any live waiter sleeps between two attempts.
local QUEUE_KEPT_MS = '120000'
-- After this long in the queue, a waiter has read the holder's TTL and sleeps until it ends.
local SLOW_US = 250000
--#file last_grant.lua unchanged
--#file listener.lua unchanged
--#file live_waiter.lua unchanged
--#file overdue.lua unchanged
--#file place.lua unchanged
--#file publish.lua unchanged
--#file raise_fence.lua unchanged
--#file requeue.lua unchanged
--#file role.lua unchanged
--#file stale_cut.lua unchanged
--#file touch.lua unchanged
--#file watchers.lua unchanged
