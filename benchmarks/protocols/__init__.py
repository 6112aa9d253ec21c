"""Cases of other products' protocols, beside their original servers."""
