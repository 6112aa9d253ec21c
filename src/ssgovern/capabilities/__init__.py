"""The features, one in each folder, from state machine to commands and console pages.

The code that a feature runs in users' programs is in `sdk/`.
"""
