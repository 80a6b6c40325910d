if tonumber(redis.call('GET', KEYS[1]) or 0) > tonumber(ARGV[1]) then return {'superseded'} end
local refused = refusal(ARGV[2])
if refused then return refused end
redis.call('SET', KEYS[1], ARGV[1])
apply(ARGV[2], 3)
return {'ok'}
