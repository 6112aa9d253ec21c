"""Services with their rules: the node's shared copies, and what each program has of them."""
