-- task_extension: what a higher part adds to the life of a task, in the same script. This default adds nothing.
-- uses  task refuse

-- These only read. They return an error, or nil.
local function refuse_result(t) return nil end
local function refuse_retry(t) return nil end
local function refuse_deletion(t) return nil end
local function refuse_asking(t) return refuse(CONFLICT, 'the task waits until the user answers its question') end

-- These describe a task. The state is nil, 'dropped', or any other text for work that others can build on.
local function state_of_work(t) return nil end
local function comment_outlook(t) return 'waiting' end

-- These may write, and cannot refuse.
local function note_metadata(t, metadata) end
local function after_completion(t) end
local function before_cancellation(t) end
local function before_reopening(t) end
local function before_deletion(t) end
local function before_forgetting(t) end
local function keeps_finished_task(t) return false end
