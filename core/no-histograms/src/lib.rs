//! Turns off openraft's statistics, by replacing the histograms that it records them in.
//!
//! openraft records them even without its feature `runtime-stats`, which is the only way to read
//! them. The first histogram of the real `base2histogram` computes 25 MiB of tables, a fifth of a
//! small container.
//!
//! Always true: openraft does not compile with both this crate and `runtime-stats`, so empty
//! statistics are never shown.

use std::fmt;
use std::marker::PhantomData;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Histogram<T = ()>(PhantomData<T>);

impl<T> Histogram<T> {
    pub fn new() -> Histogram<T> {
        Histogram(PhantomData)
    }

    pub fn record(&mut self, _value: u64) {}

    pub fn record_n(&mut self, _value: u64, _count: u64) {}

    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats::default()
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct PercentileStats {
    pub samples: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not recorded")
    }
}

#[derive(Default)]
pub struct AsciiChart;

impl AsciiChart {
    pub fn new() -> AsciiChart {
        AsciiChart
    }

    pub fn add(self, _name: &str, _histogram: Histogram) -> AsciiChart {
        self
    }
}
