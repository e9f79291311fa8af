-- bookmark.lua: keeps the bookmark of watchers.lua true after an entry was queued with `score`.

pcall('ZADD', seen, 'XX', 'LT', score, '~bookmark')
