"""The published figures: one run measures them, and the documents' tables come from its result."""
