"""The dashboard: server-rendered pages for people, at `/` and below.

A page is a function that reads commands of the API and returns a template with its values, such as `read_tasks` in
`pages/tasks.py`. `routes.py` selects the function by the path, and `rendering.py` adds what all pages show. Pages keep
no state. Pages under `/w/NAME/` cover one workspace, and the other pages cover all workspaces.

In the browser, `static/live.js` requests the page again whenever `/updates` reports a change, and `static/morph.js`
replaces the elements that differ. So rows and items need a stable `id`. Buttons and forms with `data-call` run a
command, see `static/calls.js`.
"""
