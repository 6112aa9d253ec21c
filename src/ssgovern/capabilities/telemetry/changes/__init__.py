"""The one list of changes: deployments, configuration, rules, switches and operators' actions.

Nothing is stored for it. A node derives it from the versions of items, the registry's events and
the counted calls. `listing.list_changes` is the entry point.
"""
