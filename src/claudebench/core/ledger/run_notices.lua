-- run_notices: the latest notice about the end of a worker's run, for each user.
-- uses  clock
-- KEYS  runnotices
local RUN_NOTICE_MS = 600000 -- an older notice is no news

-- Returns the recent notices, as {{member, ms at which the run ended, text}, ...}.
local function recent_run_notices()
  local notices = {}
  for _, packed in ipairs(redis.call('HVALS', k_runnotices)) do
    local notice = cmsgpack.unpack(packed)
    if now_ms - notice.at_ms < RUN_NOTICE_MS then notices[#notices + 1] = {notice.member, notice.at_ms, notice.text} end
  end
  return notices
end
