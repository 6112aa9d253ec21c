"""The cluster's own findings, which the controller sends; start at `notifier`."""
