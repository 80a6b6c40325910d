local time = redis.call('TIME')
local ticket = string.format('%.0f', math.max((tonumber(state[6]) or 0) + 1, time[1] * 1e6 + time[2]))
if state[2] then redis.call('UNLINK', KEYS[1]) end
redis.call('HSET', KEYS[1], 'piece', ticket, 'ticket', ticket)
return {'ok', ticket, state[1] and state[5], redis.call('HMGET', KEYS[1], 'probed')[1]}
