"""Evaluates the rules of kind `alarm`, sends messages and sets switches; start at `evaluator`."""
