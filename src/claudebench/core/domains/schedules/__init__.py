"""Schedules: tasks that the server creates at given times.

    create           -> active     schedule.created     stores the template of the task and the time of its next run
    time of a run    -> active     schedule.triggered   creates the task and moves the schedule on, in one script
    pause, resume    -> paused, active
    delete           -> deleted    schedule.deleted     its tasks remain

Every server looks for due schedules (`runner`). The leader of the workspace runs them. The script refuses a server
whose term is outdated, and an occurrence that was handled before, so each occurrence runs once.
"""
