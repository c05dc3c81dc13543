-- hold.lua: q3.lua with a deadline, in four commands. An order is unpaid while it is in the set of deadlines.
-- A shop would also run a job that releases overdue orders and puts "r" before their records. The benchmark runs none.
-- KEYS[1] C_{promo}_S  hash {b = units left}
-- KEYS[2] C_{promo}_P  hash pin -> units
-- KEYS[3] C_{promo}_R  hash orderId -> qty .. "|" .. pin
-- KEYS[4] C_{promo}_D  sorted set of the unpaid orders, by deadline
-- ARGV: 1 orderId, 2 pin, 3 qty (the caller must pass a positive integer), 4 pin limit, 5 deadline in Unix seconds
-- Returns 1 ok (or replay), -2 pin limit, -4 sold out, -6 order id reused with other content, -7 order returned.
local call, order, pin, qty = redis.call, ARGV[1], ARGV[2], ARGV[3]
local record = qty .. '|' .. pin
if call('HSETNX', KEYS[3], order, record) == 0 then
  local old = call('HGET', KEYS[3], order)
  if old == record then return 1 end
  return old:sub(1, 1) == 'r' and -7 or -6
end
local minus, refusal = '-' .. qty, -2
if call('HINCRBY', KEYS[2], pin, qty) <= tonumber(ARGV[4]) then
  if call('HINCRBY', KEYS[1], 'b', minus) >= 0 then
    call('ZADD', KEYS[4], ARGV[5], order)
    return 1
  end
  call('HINCRBY', KEYS[1], 'b', qty)
  refusal = -4
end
if call('HINCRBY', KEYS[2], pin, minus) == 0 then call('HDEL', KEYS[2], pin) end
call('HDEL', KEYS[3], order)
return refusal
