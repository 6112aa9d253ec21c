"""The page that draws which services call each other."""
