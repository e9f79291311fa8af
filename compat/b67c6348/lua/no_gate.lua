-- no_gate.lua: stands in for gate.lua.

local function read_pause() end
