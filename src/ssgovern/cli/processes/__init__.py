"""`server --processes`: several nodes on one machine, under one supervisor."""
