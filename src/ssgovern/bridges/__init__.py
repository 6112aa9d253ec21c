"""The commands that keep copies in step with another system."""
