"""`ss-govern cluster`: inspect and change a cluster."""
