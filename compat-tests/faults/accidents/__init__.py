"""Accidents of operators, with real processes and file systems.

`run` has a test for each known accident, and `operator` causes them at random.
"""
