local state = redis.call('HMGET', KEYS[1], 'checkpoint', 'retired', 'piece', 'owned', 'committed', 'ticket', 'ownership', 'takeovers')
if (state[1] or '') ~= ARGV[1] then return {state[2] and 'retired' or 'conflict', state[1]} end
if (state[8] or '') ~= ARGV[2] then return {'displaced', state[7]} end
