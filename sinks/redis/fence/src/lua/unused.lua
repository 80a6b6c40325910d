if redis.call('TYPE', KEYS[1]).ok ~= 'stream' then return 1 end
return redis.pcall('XADD', KEYS[1], 'MAXLEN', 0, '0-*', '', '').err and 0 or 1
