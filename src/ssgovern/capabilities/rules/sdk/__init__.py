"""The data plane of the SDK: governs calls by the rules that it follows."""
