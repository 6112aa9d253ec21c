"""The pages of traces and logs."""
