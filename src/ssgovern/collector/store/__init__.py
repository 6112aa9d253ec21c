"""Keeps rows on disk and reads them. All calls block, so they run in threads."""
