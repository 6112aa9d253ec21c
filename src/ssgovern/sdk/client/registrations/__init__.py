"""Registration: keeping instances registered, and draining them."""
