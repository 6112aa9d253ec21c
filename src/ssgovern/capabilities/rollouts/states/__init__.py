"""A rollout's states, and what each calls for; start at `machine`. Pure."""
