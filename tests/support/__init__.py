"""Code that the tests of several folders share: builders, nodes, clients and mock servers."""
