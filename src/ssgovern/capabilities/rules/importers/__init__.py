"""Converts the rules of Sentinel, Polaris and Istio. Pure."""
