"""Tasks: a queue in which every task has at most one holder.

    create        -> pending                     task.created
    assign        -> pending, reserved           task.assigned
    claim         -> in_progress                 task.claimed      attempts + 1
    renew         -> longer lease                (no event)
    complete      -> completed                   task.completed
    fail          -> failed, or pending again    task.failed, task.released
    release, unassign, lost holder, expired lease or time limit -> pending    task.released
    cancel        -> cancelled                   task.cancelled
    delete        -> deleted                     task.deleted

After `maxAttempts` failures, ten lost holders or twenty releases a task is a dead letter instead of pending. Its epoch
is incremented with every change of holder, and requests with an old epoch are rejected. Task hashes are the truth; all
sets and queues in the store are indexes, updated by the same scripts.

`tasks` has most commands; `comments`, `output`, `history` and `explanation` (task.why) have the others.
"""
