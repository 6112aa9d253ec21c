"""One adapter for each registry. Registry-specific details stay inside its module."""
