"""What `migrate check` and `migrate finish` find out about a Nacos. Start at `steps.py`."""
