local fence = redis.call('GET', KEYS[1])
if tonumber(fence or 0) > tonumber(ARGV[1]) then return {'superseded'} end
if ARGV[2] ~= '' and fence ~= ARGV[2] then return {'superseded'} end
local refused = refusal(ARGV[3])
if refused then return refused end
redis.call('SET', KEYS[1], ARGV[1])
apply(ARGV[3], 4)
return {'ok'}
