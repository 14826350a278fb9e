"""The launcher and the workloads of the benchmarks."""
