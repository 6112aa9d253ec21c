"""Each module installs other projects' programs in .compat/: `python -m installers.NAME`."""
