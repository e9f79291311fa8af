-- calls.lua: the two ways to run a command. `call` ends the script on an error, and `try` returns
-- the error as a table. A function that can fail returns that table as its last value, `failure`.

local call, try = redis.call, redis.pcall
