local previous, token, next, owned, ownership, plan = unpack(ARGV, 3, 8)
if previous ~= '' and state[3] ~= previous then return {'superseded'} end
local refused = refusal(plan)
if refused then return refused end
if state[2] then redis.call('UNLINK', KEYS[1]) end
redis.call('HSET', KEYS[1], 'piece', token)
apply(plan, 9)
if owned ~= '' then redis.call('HSET', KEYS[1], 'owned', owned) else owned = state[4] end
if ownership ~= '' then redis.call('HSET', KEYS[1], 'ownership', ownership) else ownership = state[7] end
if next ~= '' then redis.call('HSET', KEYS[1], 'checkpoint', next, 'committed', token) end
return {'ok', owned, ownership}
