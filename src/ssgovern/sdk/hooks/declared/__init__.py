"""`ssgovern.Api`: typed HTTP clients whose requests are built from method declarations."""
