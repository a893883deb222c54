-- batch_take: stores the results of the items that `actor` has processed, and claims the next ones.
-- Assessment: COORDINATE_BATCH
--
-- flags  allow-oom
-- uses  refuse once clock batch event
-- KEYS  batch batchitems batchclaims batchwork batchfailures
-- ARGV  given_ms actor meta id claim failures
-- `claim` is that of the processed items, '' for none. `failures` (MessagePack) is a list of {number of the item,
-- failure as JSON}.
-- Returns {claim, item, ...}; {''} if all items are claimed, and {} after the end of the batch.
-- A repeated item has no second effect as long as the store keeps its idempotency key. The items of a claim that
-- expires later are not repeated: they have failed with an unknown outcome.

-- Claims on items of a batch, and the leases of their processors.
-- Defines read_claim(claim) -> first item,
-- last item, since_ms; end_claim(id, claim, failures), which ignores a claim that another processor has taken over; and
-- fail_claim(id, claim), which ends a claim that nobody can repeat.
local UNKNOWN = ',"code":-32004,"message":"the server stopped while it processed the item","outcome":"unknown"}'
local function read_claim(claim)
  local first, last, since_ms = string.match(claim, '^%d+ (%d+) (%d+) (%d+)$')
  return tonumber(first), tonumber(last), tonumber(since_ms)
end

local function end_claim(id, claim, failures)
  if redis.call('ZREM', k_batchclaims(id), claim) == 0 then return end
  local first, last = read_claim(claim)
  redis.call('HINCRBY', k_batch(id), 'done', last - first + 1)
  redis.call('HINCRBY', k_batch(id), 'failed', #failures)
  for _, each in ipairs(failures) do
    redis.call('ZADD', k_batchfailures(id), each[1], each[2])
    add_bytes(id, #each[2])
  end
end

local function fail_claim(id, claim)
  local first, last = read_claim(claim)
  local failures = {}
  for item = first, last do failures[#failures + 1] = {item, '{"index":' .. item .. UNKNOWN} end
  end_claim(id, claim, failures)
end

local ITEMS_MAX, BYTES_MAX, REPEATED_MS, FULL_REPEATED_MS = 20, 1048576, 82800000, 110000
local function read_items(first, last)
  local items, bytes = {}, 0
  for _, item in ipairs(first <= last and redis.call('LRANGE', k_batchitems(id), first, last) or {}) do
    bytes = bytes + #item
    if bytes > BYTES_MAX and items[1] then break end -- never in an expired claim, which had the same limit
    items[#items + 1] = item
  end
  return items
end

local state = redis.call('HGET', k_batch(id), 'state')
if not state then return refuse(NOT_FOUND, 'there is no such batch', 'batchId', id) end
if state ~= 'processing' then return {} end

end_claim(id, claim, cmsgpack.unpack(failures))
local expired = first_expired(k_batchclaims(id))
if expired and now_ms - select(3, read_claim(expired)) > (has_too_many_keys() and FULL_REPEATED_MS or REPEATED_MS) then
  fail_claim(id, expired)
  expired = nil
end
local total, next_item, done, failed = unpack(redis.call('HMGET', k_batch(id), 'total', 'next', 'done', 'failed'))
total, next_item = tonumber(total), tonumber(next_item or 0)
redis.call('HSET', k_batch(id), 'processor', actor)
if tonumber(done or 0) == total then
  end_batch(id, 'completed')
  emit('batch.completed', id,
    cjson.encode({batchId = id, processorId = actor, itemsProcessed = total, itemsFailed = tonumber(failed)}))
  return {}
end
local had_processor = tonumber(redis.call('ZSCORE', k_batchwork, id)) > now_ms
redis.call('ZADD', k_batchwork, now_ms + LEASE_MS, id)
if next_item > 0 and not had_processor then
  emit('batch.resumed', id, cjson.encode({batchId = id, processorId = actor}))
end

-- An expired claim is repeated before further items are claimed.
local first, last, since_ms = next_item, math.min(next_item + ITEMS_MAX, total) - 1, now_ms
if expired then first, last, since_ms = read_claim(expired) end
local items = read_items(first, last)
if not items[1] then return {''} end
last = first + #items - 1
if expired then
  redis.call('ZREM', k_batchclaims(id), expired)
else
  redis.call('HSET', k_batch(id), 'next', last + 1)
end
local new_claim = table.concat({redis.call('HINCRBY', k_batch(id), 'claims', 1), first, last, since_ms}, ' ')
redis.call('ZADD', k_batchclaims(id), now_ms + LEASE_MS, new_claim)
return {new_claim, unpack(items)}
