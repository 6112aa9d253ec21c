"""`ssgovern.Api`: typed clients that are declared instead of written."""
