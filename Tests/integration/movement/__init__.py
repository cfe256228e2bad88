"""Benchmarks of split, replace and restore. docs/benchmarks.md describes the method."""
