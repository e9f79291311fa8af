-- if_old.lua: runs an acquire unless the server may be too young to grant. It is for a client that
-- owns no connection, and so has no handshake. if_old.rs adds the acquire and the call.
--
-- acquire   the script, as a function
-- is_flight whether it is that of a single flight
-- KEYS      those of the acquire
-- ARGV      those of the acquire, and then:
--   span    the uptime in s from which no server is young for this request
--   passed  the servers whose wait the client knows to be over, each between spaces
-- returns {server, the reply of the acquire}
--         {server, uptime s, INFO persistence, holder, left ms, stored}  nothing was changed
--         server: "<run id>:<port>", or empty if the uptime is hidden; holder: the lock's value as
--         a list of bytes, which no client decodes; stored: the result of a single flight, in the
--         form of withheld.lua

local function if_old(acquire, is_flight, ARGV)
  local passed = table.remove(ARGV)
  local span = tonumber(table.remove(ARGV))

  -- Each denial would be an entry in ACL LOG. The question itself fails if INFO was renamed.
  local is_known, is_allowed = false, false
  if redis.acl_check_cmd then
    is_known, is_allowed = pcall(redis.acl_check_cmd, 'INFO', 'server')
  end
  local info = (is_allowed or not is_known) and redis.pcall('INFO', 'server')

  local function field(name)
    local _, last = string.find(info, name, 1, true)
    return last and string.match(info, '^[%w-]+', last + 1)
  end

  local uptime = type(info) == 'string' and tonumber(field('uptime_in_seconds:') or '')
  local server = ''
  if uptime then
    server = (field('run_id:') or field('process_id:') or '') .. ':' .. (field('tcp_port:') or '')
  end
  if not uptime or uptime >= span or string.find(passed, ' ' .. server .. ' ', 1, true) then
    local reply = acquire()
    if type(reply) == 'table' and reply.err then return reply end
    return { server, reply }
  end

  --#include role.lua
  local _, refusal = read_replication()
  if refusal then return refusal end
  local holder = redis.pcall('GET', KEYS[1])
  if type(holder) == 'table' then return holder end

  local stored = false
  if is_flight then
    local function withheld(KEYS, ARGV)
      --#script withheld.lua
    end
    local answer = withheld({ KEYS[1], KEYS[#KEYS] }, { ARGV[1], '0' })
    if answer and answer.err then return answer end
    stored = answer and answer[1] == 0 and answer
  end

  local persistence = redis.pcall('INFO', 'persistence')
  if type(persistence) ~= 'string' then persistence = '' end
  -- The reply stays small. A longer value counts as that of another holder.
  local bytes = holder and { string.byte(holder, 1, 4096) }
  return { server, uptime, persistence, bytes, redis.call('PTTL', KEYS[1]), stored }
end
