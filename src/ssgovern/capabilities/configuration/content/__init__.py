"""Pure functions of item content: encodings, diffs, search and zip archives."""
