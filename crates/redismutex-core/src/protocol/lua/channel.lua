-- channel.lua: the commands for `channel`. A channel with a hash tag is a sharded one.

local PUBLISH, NUMSUB = 'PUBLISH', 'NUMSUB'
if string.find(channel, '{', 1, true) then PUBLISH, NUMSUB = 'SPUBLISH', 'SHARDNUMSUB' end
