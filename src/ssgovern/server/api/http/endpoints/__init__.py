"""The handlers of the open API's operations."""
