"""Commands for services and instances: register, list, watch, drain."""
