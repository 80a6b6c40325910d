local state = redis.call('HMGET', KEYS[1], 'owned', 'ownership', 'takeovers', 'ticket')
if (state[1] or '') ~= ARGV[1] or (state[2] or '') ~= ARGV[2] then return {'superseded'} end
local ticket = string.format('%.0f', math.max((tonumber(state[4]) or 0) + 1, tonumber(ARGV[5]) or 0))
redis.call('HSET', KEYS[1], 'owned', ARGV[3], 'ownership', ARGV[4], 'takeovers', (tonumber(state[3]) or 0) + 1, 'ticket', ticket)
return {'ok', ticket}
