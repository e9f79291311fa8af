-- channel.lua: sets the locals PUBLISH and NUMSUB to the command names that fit `channel`, which
-- the including script supplies: the sharded commands if it has a hash tag.

local PUBLISH, NUMSUB = 'PUBLISH', 'NUMSUB'
if string.find(channel, '{', 1, true) then PUBLISH, NUMSUB = 'SPUBLISH', 'SHARDNUMSUB' end
