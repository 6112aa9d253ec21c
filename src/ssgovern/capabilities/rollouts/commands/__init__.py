"""The command `ss-govern rollout`."""
