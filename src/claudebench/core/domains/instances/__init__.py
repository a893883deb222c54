"""Instances: the registered workers and agent sessions, and whether they are alive.

    register                      -> ACTIVE     instance.registered
    any request of the instance   -> ACTIVE     instance.online if it was OFFLINE, otherwise no event
    2/5 of deadAfterMs silent     -> SUSPECT    (derived when read)
    deadAfterMs silent            -> OFFLINE    instance.offline, and its tasks are released
    unregister                    -> deleted    instance.unregistered, and its tasks are released

`deadAfterMs` is set at registration. The default is 10 minutes, and 5 s from the first heartbeat on.

Deadlines use the clock of the store. Every changing script and a timer in each server run the sweep, which expires
instances (`core/ledger/sweep.lua`). After a store outage instances first get time to send a heartbeat.
"""
