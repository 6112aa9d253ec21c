"""The long poll by which a program without the SDK follows configuration items."""
