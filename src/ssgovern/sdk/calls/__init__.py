"""The part of the SDK that subscribes to traffic rules and applies them to each call."""
