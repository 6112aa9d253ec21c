"""The judges, which compare what clients observed with what the log committed."""
