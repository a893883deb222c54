-- once: applies a change with an idempotency key once. Repeated calls get the stored reply.
-- uses  clock refuse expiry
-- KEYS  idem idemage
--
-- Needs `once_key` and `fingerprint`. Defines kept_reply() -> reply or nil, and keep_reply(reply) -> reply. Errors are
-- not stored, nor replies with `is_repeatable`, whose calls changed nothing. For a reply over REPLY_BYTES a repeated
-- call gets an error with the outcome `done`. A key is stored for KEPT_MS, and each new key deletes up to two expired
-- ones. Above KEYS_MAX keys the oldest are deleted earlier, but not within KEPT_MIN_MS: a new key is refused instead,
-- since retries of the others may be on their way.
local KEYS_MAX, KEPT_MS = 1000000, 86400000
local REPLY_BYTES, KEPT_MIN_MS = 4096, 120000
local function has_too_many_keys() return redis.call('ZCOUNT', k_idemage, '(' .. now_ms, '+inf') >= KEYS_MAX end

local function kept_reply()
  local kept = redis.call('HGET', k_idem, once_key)
  if kept then
    local print, reply, until_ms = unpack(cmsgpack.unpack(kept))
    local is_over = until_ms and until_ms <= now_ms and may_expire()
    if not is_over and print ~= fingerprint then
      return refuse(CONFLICT, 'the idempotency key was used for another call; use a new one', 'reason', 'key')
    elseif not is_over then
      return reply
        or refuse(CONFLICT, 'the call was applied before; its reply was too large to be stored', 'outcome', 'done')
    end
  end
  local is_full = redis.call('ZCARD', k_idemage) >= KEYS_MAX
  local delete_until_ms = now_ms + (is_full and KEPT_MS - KEPT_MIN_MS or 0)
  local oldest = redis.call('ZRANGEBYSCORE', k_idemage, '-inf', delete_until_ms, 'LIMIT', 0, 2)
  for _, key in ipairs(oldest[1] and (is_full or may_expire()) and oldest or {}) do
    redis.call('HDEL', k_idem, key)
    redis.call('ZREM', k_idemage, key)
  end
  if redis.call('ZCARD', k_idemage) >= KEYS_MAX then
    return refuse(LIMIT, 'the workspace has used too many idempotency keys in the last two minutes; retry later',
      'reason', 'keys', 'limit', KEYS_MAX, 'retryAfterMs', 1000)
  end
end

local function keep_reply(reply)
  local code = tonumber(reply[1])
  if code and code < 0 or reply.is_repeatable then return reply end
  local until_ms = now_ms + KEPT_MS
  local kept = cmsgpack.pack({fingerprint, reply, until_ms})
  if #kept > REPLY_BYTES then kept = cmsgpack.pack({fingerprint, false, until_ms}) end
  redis.call('HSET', k_idem, once_key, kept)
  redis.call('ZADD', k_idemage, until_ms, once_key)
  return reply
end
