"""The parts that the protocols of other registries share. They know no protocol's words."""
