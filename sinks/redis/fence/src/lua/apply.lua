local function refusal(plan)
  if not string.find(plan, 'X', 1, true) then return end
  for k = 2, #KEYS do
    local kind = redis.call('TYPE', KEYS[k]).ok
    if kind ~= 'stream' and kind ~= 'none' then return {'wrong-type'} end
  end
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
      if op == 68 or op == 72 then redis.call('UNLINK', key) end -- D, H
      if op == 65 or op == 84 then -- A, T
        redis.call(op == 65 and 'PEXPIREAT' or 'PEXPIRE', key, ARGV[at])
        at = at + 1
      elseif op ~= 68 then
        local last = at + ARGV[at]
        redis.call(op == 88 and 'XADD' or 'HSET', key, unpack(ARGV, at + 1, last))
        at = last + 1
      end
    end
  end
  if n > 0 then redis.call('MSET', unpack(strings, 1, n)) end
end
