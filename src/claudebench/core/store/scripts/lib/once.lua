-- once: applies a change with an idempotency key once. Repeated calls get the stored reply.
-- uses  clock refuse expiry
-- KEYS  idem idemage
--
-- Needs `once_key` and `fingerprint`. A key is stored for KEPT_MS, and each new key deletes up to two expired ones.
-- Above KEYS_MAX keys the oldest are deleted earlier, but not within KEPT_MIN_MS: a new key is refused instead, since
-- retries of the others may be on their way.
local KEYS_MAX = 1000000
local KEPT_MS = 86400000 -- 1 day

local function has_too_many_keys() return redis.call('ZCOUNT', k_idemage, '(' .. now_ms, '+inf') >= KEYS_MAX end

-- Deletes old keys for all calls of the group, and returns whether there is room for this call's key.
local function make_room_for_keys()
  local KEPT_MIN_MS = 120000 -- 2 minutes
  local count = redis.call('ZCARD', k_idemage)
  local is_full = count >= KEYS_MAX
  local delete_until_ms = now_ms + (is_full and KEPT_MS - KEPT_MIN_MS or 0)
  local oldest = redis.call('ZRANGEBYSCORE', k_idemage, '-inf', delete_until_ms, 'LIMIT', 0, 2 * shared.calls)
  if oldest[1] and (is_full or may_expire()) then
    redis.call('HDEL', k_idem, unpack(oldest))
    count = count - redis.call('ZREM', k_idemage, unpack(oldest))
  end
  shared.has_room_for_keys = count + shared.calls <= KEYS_MAX
  return count < KEYS_MAX
end

-- Returns the stored reply for the idempotency key, or an error. For a new key, it makes room and returns nil.
local function kept_reply()
  local packed = redis.call('HGET', k_idem, once_key)
  if packed then
    local stored_fingerprint, reply, until_ms = unpack(cmsgpack.unpack(packed))
    local is_over = until_ms and until_ms <= now_ms and may_expire()
    if not is_over and stored_fingerprint ~= fingerprint then
      return refuse(CONFLICT, 'the idempotency key was used for another call; use a new one', 'reason', 'key')
    elseif not is_over then
      return reply
        or refuse(CONFLICT, 'the call was applied before; its reply was too large to be stored', 'outcome', 'done')
    end
  end
  if not shared.has_room_for_keys and not make_room_for_keys() then
    return refuse(LIMIT, 'the workspace has used too many idempotency keys in the last two minutes; retry later',
      'reason', 'keys', 'limit', KEYS_MAX, 'retryAfterMs', 1000)
  end
end

-- Stores a reply under the idempotency key, and returns it. Errors are not stored, nor replies with `is_repeatable`,
-- whose calls changed nothing. For a reply over REPLY_BYTES, a repeated call gets an error with the outcome `done`.
local function keep_reply(reply)
  local REPLY_BYTES = 4096
  local code = tonumber(reply[1])
  if code and code < 0 or reply.is_repeatable then return reply end
  local until_ms = now_ms + KEPT_MS
  local packed = cmsgpack.pack({fingerprint, reply, until_ms})
  if #packed > REPLY_BYTES then packed = cmsgpack.pack({fingerprint, false, until_ms}) end
  redis.call('HSET', k_idem, once_key, packed)
  redis.call('ZADD', k_idemage, until_ms, once_key)
  return reply
end
