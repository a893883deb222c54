-- task_extension: what a higher layer adds to a task's transitions, in the same script. This default adds nothing.
-- uses  refuse

-- The next three only read. Each returns an error if the task cannot be completed, reopened or deleted, else nil.
local function refuse_result(t) return nil end
local function refuse_retry(t) return nil end
local function refuse_deletion(t) return nil end

-- Returns the error for a task that waits for the user.
local function refuse_asking(t) return refuse(CONFLICT, 'the task waits until the user answers its question') end

-- Returns nil if the task has no recorded work, 'dropped' if its work was given up, or else any other text.
local function state_of_work(t) return nil end

-- Returns what will happen to a comment that is added now: a key of `OUTLOOKS` (core/domains/tasks/model.py).
local function comment_outlook(t) return 'waiting' end

-- Receives the metadata that an update sets, and may change `t.options`. It must not write: the update can still fail.
local function note_metadata(t, metadata) end

-- The next four run after all refusals of their transition, and before its event. They may write.
local function after_completion(t) end
local function before_cancellation(t) end
local function before_reopening(t) end
local function before_deletion(t) end

-- Runs before a task's keys are deleted, by `task.delete` or by retention.
local function before_forgetting(t) end

-- Returns whether retention must keep a finished task that is due. It may delete data that expires with the task.
local function keeps_finished_task(t) return false end
