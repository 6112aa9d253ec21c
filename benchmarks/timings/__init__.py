"""The CPU time of every command, console page and HTTP route."""
