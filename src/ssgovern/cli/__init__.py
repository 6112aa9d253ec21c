"""The `ss-govern` command line: prints tables or JSON, and reaches nodes through the SDK."""
