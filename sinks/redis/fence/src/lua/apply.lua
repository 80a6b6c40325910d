local function refusal(plan)
  if not string.find(plan, 'X', 1, true) then return end
  for k = 2, #KEYS do
    local kind = redis.call('TYPE', KEYS[k]).ok
    if kind ~= 'stream' and kind ~= 'none' then return {'wrong-type'} end
  end
end
local function change_hash(key, first, last)
  local old = redis.pcall('HKEYS', key)
  if old.err then redis.call('UNLINK', key) end
  redis.call('HSET', key, unpack(ARGV, first, last))
  if not old[1] then return end
  local kept = {}
  for at = first, last, 2 do kept[ARGV[at]] = true end
  for _, field in ipairs(old) do
    if not kept[field] then redis.call('HDEL', key, field) end
  end
  redis.call('PERSIST', key)
end
local function change_set(command, key, first, last)
  local reply = redis.pcall(command, key, unpack(ARGV, first, last))
  if type(reply) ~= 'table' then return end
  if string.find(reply.err, 'WRONGTYPE', 1, true) then
    if string.find(command, 'REM', 1, true) then return end
    redis.call('UNLINK', key)
  end
  redis.call(command, key, unpack(ARGV, first, last))
end
local function apply(plan, at)
  local KEYS, ARGV, byte = KEYS, ARGV, string.byte -- locals avoid a table lookup for each use
  local strings, n, only = {}, 0, not string.find(plan, '[^S]') and 83
  for k = 2, #KEYS do
    local op, key = only or byte(plan, k - 1), KEYS[k]
    if op == 83 then -- S
      strings[n + 1], strings[n + 2] = key, ARGV[at]
      n, at = n + 2, at + 1
    else
      if n > 0 then redis.call('MSET', unpack(strings, 1, n)) end
      n = 0
      if op == 68 then -- D
        redis.call('UNLINK', key)
      elseif op == 65 or op == 84 then -- A, T
        redis.call(op == 65 and 'PEXPIREAT' or 'PEXPIRE', key, ARGV[at])
        at = at + 1
      else
        local last = at + ARGV[at]
        if op == 72 then -- H
          change_hash(key, at + 1, last)
        elseif op == 77 then -- M
          change_set(ARGV[at + 1], key, at + 2, last)
        else
          redis.call('XADD', key, unpack(ARGV, at + 1, last))
        end
        at = last + 1
      end
    end
  end
  if n > 0 then redis.call('MSET', unpack(strings, 1, n)) end
end
