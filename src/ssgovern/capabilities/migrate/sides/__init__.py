"""The registries between which a bridge copies. Each module alone knows its registry's words."""
