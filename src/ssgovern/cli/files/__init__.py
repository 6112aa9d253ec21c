"""Commands that work on files: data directories, backups and certificates."""
