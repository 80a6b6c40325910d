local seen = tonumber(redis.call('GET', KEYS[1]) or 0)
if seen < (tonumber(ARGV[2]) or 0) then return {'lost'} end
if seen < tonumber(ARGV[1]) then redis.call('SET', KEYS[1], ARGV[1]) end
return {'ok'}
