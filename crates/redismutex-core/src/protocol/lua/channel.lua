-- channel.lua: defines PUBLISH and NUMSUB for `channel`: the sharded commands if it has a hash tag.

local PUBLISH, NUMSUB = 'PUBLISH', 'NUMSUB'
if string.find(channel, '{', 1, true) then PUBLISH, NUMSUB = 'SPUBLISH', 'SHARDNUMSUB' end
