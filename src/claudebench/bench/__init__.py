"""The demo, the tour, the benchmarks of `claudebench bench`, and the failure drills of `claudebench fleet drill`."""
