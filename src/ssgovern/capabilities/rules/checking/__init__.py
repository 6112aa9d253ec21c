"""The checks that nodes and commands run before publishing. Clients do not import them."""
