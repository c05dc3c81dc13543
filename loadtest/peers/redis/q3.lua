-- q3.lua: the three-command grab that many shops run. It records the order, counts the buyer's units and takes the
-- stock. A refusal undoes its writes, so that a retry is decided again and is not mistaken for a replay.
-- KEYS[1] C_{promo}_S  hash {b = units left}
-- KEYS[2] C_{promo}_P  hash pin -> units
-- KEYS[3] C_{promo}_R  hash orderId -> state .. qty .. "|" .. pin; state is h (held), c (confirmed) or r (returned)
-- ARGV: 1 orderId, 2 pin, 3 qty (the caller must pass a positive integer), 4 pin limit
-- Returns 1 ok (or replay), -2 pin limit, -4 sold out, -6 order id reused with other content, -7 order returned.
-- What this gives up against q.lua: no rate limit, no limit per IP address, no check of the quantity, and an unknown
-- promotion reads as sold out.
local call, order, pin, qty = redis.call, ARGV[1], ARGV[2], ARGV[3]
local record = 'h' .. qty .. '|' .. pin
if call('HSETNX', KEYS[3], order, record) == 0 then
  local old = call('HGET', KEYS[3], order)
  if old:sub(2) ~= record:sub(2) then return -6 end
  return old:sub(1, 1) == 'r' and -7 or 1
end
local minus, refusal = '-' .. qty, -2
if call('HINCRBY', KEYS[2], pin, qty) <= tonumber(ARGV[4]) then
  if call('HINCRBY', KEYS[1], 'b', minus) >= 0 then return 1 end
  call('HINCRBY', KEYS[1], 'b', qty)
  refusal = -4
end
if call('HINCRBY', KEYS[2], pin, minus) == 0 then call('HDEL', KEYS[2], pin) end
call('HDEL', KEYS[3], order)
return refusal
