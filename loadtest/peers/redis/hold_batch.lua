-- hold_batch.lua: hold.lua for a batch of orders of one promotion, with three reads and at most four writes in all.
-- It decides the orders one after another, so its results and its data are those of a call of hold.lua for each.
-- KEYS: as in hold.lua
-- ARGV: 1 pin limit, 2 deadline in Unix seconds, then N orderIds, N pins and N quantities (positive integers).
-- N is 1 to 3,000, because Lua's stack limits `unpack`.
-- Returns an array with one result of hold.lua for each order.
local call, tonumber, unpack, args = redis.call, tonumber, unpack, ARGV
local limit, deadline, n = tonumber(args[1]), args[2], (#args - 2) / 3
local stored_records = call('HMGET', KEYS[3], unpack(args, 3, n + 2))
local stored_units = call('HMGET', KEYS[2], unpack(args, n + 3, 2 * n + 2))
local left = tonumber(call('HGET', KEYS[1], 'b')) or 0
-- The grants of this batch, by order and by pin, and the arguments of the writes.
local new_records, new_units, records, pins, deadlines, last = {}, {}, {}, {}, {}, 0
-- Each result replaces the record that it was decided from, which saves a table.
local results = stored_records
for i = 1, n do
  local order, pin, qty = args[i + 2], args[n + i + 2], args[2 * n + i + 2]
  local record, old = qty .. '|' .. pin, new_records[order] or stored_records[i]
  local units, had = tonumber(qty), new_units[pin] or stored_units[i]
  local total = had and had + units or units
  if old then
    results[i] = old == record and 1 or old:sub(1, 1) == 'r' and -7 or -6
  elseif total > limit then
    results[i] = -2
  elseif units > left then
    results[i] = -4
  else
    results[i], left, last = 1, left - units, last + 2
    new_records[order], new_units[pin] = record, total
    records[last - 1], records[last] = order, record
    -- A pin's first order passes its string on, so that no number is formatted.
    pins[last - 1], pins[last] = pin, had and total or qty
    deadlines[last - 1], deadlines[last] = deadline, order
  end
end
if last > 0 then
  call('HSET', KEYS[3], unpack(records))
  call('HSET', KEYS[2], unpack(pins))
  call('ZADD', KEYS[4], unpack(deadlines))
  call('HSET', KEYS[1], 'b', string.format('%d', left))
end
return results
