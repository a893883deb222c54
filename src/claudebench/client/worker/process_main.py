"""The entry point of a pool process. Its arguments are its pipe's file descriptor, and a marker for the watchdog."""

import sys
from multiprocessing import connection, current_process, spawn

if __name__ == "__main__":
    pipe = connection.Connection(int(sys.argv[1]))
    worker_pid, program = pipe.recv()
    vars(current_process())["_inheriting"] = True  # as `multiprocessing` marks a process that still imports
    spawn.prepare(program)
    del vars(current_process())["_inheriting"]
    from claudebench.client.worker.processes import (
        run_jobs,  # after the program, which may set the path or patch modules
    )

    run_jobs(pipe, worker_pid)
