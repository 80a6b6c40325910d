local state = redis.call('HMGET', KEYS[1], 'checkpoint', 'retired', 'piece', 'owned', 'committed', 'ticket')
if (state[1] or '') ~= ARGV[1] then return {state[2] and 'retired' or 'conflict', state[1]} end
