-- The child process of lua54.rs. Reads {source, KEYS, ARGV}, and runs the script. Writes "call"
-- with each command and reads its reply; then writes "return" or "failure".

local function read()
  local line = io.read('l') or os.exit()
  return load('return ' .. line)()
end

local function resp(value)
  if not value then return '$-1\r\n' end
  if value == true then return ':1\r\n' end
  if type(value) == 'number' then return string.format(':%d\r\n', (math.modf(value))) end
  if type(value) == 'string' then return '$' .. #value .. '\r\n' .. value .. '\r\n' end
  if value.err then return '-' .. value.err .. '\r\n' end
  if value.ok then return '+' .. value.ok .. '\r\n' end
  local parts = {}
  for at, part in ipairs(value) do parts[at] = resp(part) end
  return '*' .. #parts .. '\r\n' .. table.concat(parts)
end

local function write(kind, value)
  io.write('*2\r\n+', kind, '\r\n', resp(value))
  io.flush()
end

redis = {}

function redis.pcall(...)
  write('call', { ... })
  return read()
end

function redis.call(...)
  local reply = redis.pcall(...)
  if type(reply) == 'table' and reply.err then error(reply) end
  return reply
end

function redis.sha1hex(text)
  write('sha1hex', text)
  return read()
end

function redis.error_reply(text) return { err = text } end

local compiled = {}
while true do
  local source
  source, KEYS, ARGV = table.unpack(read())
  compiled[source] = compiled[source] or assert(load(source, '@user_script'))
  local is_ok, value = pcall(compiled[source])
  write((is_ok or type(value) == 'table') and 'return' or 'failure', value)
end
