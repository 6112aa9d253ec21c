"""The eight faults, and the stock applications that go through them."""
