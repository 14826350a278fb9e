"""Real processes on distant, narrow and lossy links, and on slow disks.

`run` has the tests. `bench/run.sh distance` uses the same lab to compare stores.
"""
