if state[6] ~= ARGV[3] then return {'superseded'} end
for at = 4, #ARGV, 2 do redis.call('HSET', KEYS[1], ARGV[at], ARGV[at + 1]) end
return {'ok'}
