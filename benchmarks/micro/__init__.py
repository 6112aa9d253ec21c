"""Programs that each measure one code path, for use while profiling."""
