"""The pages of alarms and their receivers."""
