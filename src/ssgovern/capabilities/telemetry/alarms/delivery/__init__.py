"""The receivers of alarms, and the messages that collectors and the controller send them."""
