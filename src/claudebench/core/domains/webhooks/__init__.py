"""Webhooks: events of a workspace, sent to a URL as signed POST requests.

    add              -> enabled     webhook.added       creates the consumer group `webhook.<id>`
    rotate           -> enabled     webhook.rotated     messages are signed with both secrets for a while
    response 410     -> disabled    webhook.disabled    deletes the consumer group
    remove           -> deleted     webhook.removed     deletes secrets, consumer group and dead letters

The same script writes the webhook and its consumer group, so a server never has to register the group. Before each
attempt the server reads the current state of the webhook. Before each connection it checks the resolved address
(`allowed_hosts`).
"""
