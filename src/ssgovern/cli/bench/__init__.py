"""`ss-govern bench`: a load generator."""
