"""The pages of machines, runtimes and applications' metrics."""
