//! Measures the throughput of the erasure codec on one core.
//!
//! Run it with `cargo run -p minikv-storage --example erasure_figures`. Figures are GB of
//! data per second of CPU time, so other load has little effect. Each is the median of five passes
//! over 256 MiB in shards of 64 KiB. Decoding rebuilds the first two data shards.

use std::hint::black_box;

use minikv_storage::erasure::{Codec, Scheme};
use rustix::time::{ClockId, clock_gettime};

const SHARD_BYTES: usize = 64 << 10;
const TOTAL_BYTES: usize = 256 << 20;
const PASSES: usize = 5;

fn cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

/// The median GB/s of `code`, which computes `outputs` shards from `inputs` shards.
fn throughput(
    shards: &[&[u8]],
    inputs: usize,
    outputs: usize,
    code: impl Fn(&[&[u8]], &mut [&mut [u8]]),
) -> f64 {
    let mut buffer = vec![0; outputs * SHARD_BYTES];
    let mut outputs: Vec<_> = buffer.chunks_mut(SHARD_BYTES).collect();
    let bytes = shards.len() / inputs * inputs * SHARD_BYTES;
    let mut rates = [0.0; PASSES];
    for rate in &mut rates {
        let start = cpu_seconds();
        for stripe in shards.chunks_exact(inputs) {
            code(black_box(stripe), black_box(&mut outputs));
        }
        *rate = bytes as f64 / 1e9 / (cpu_seconds() - start);
    }
    rates.sort_by(f64::total_cmp);
    rates[PASSES / 2]
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    // The speed of the kernels does not depend on the values of the bytes.
    let data = Vec::from_iter(0..=u8::MAX).repeat(TOTAL_BYTES / 256);
    let shards: Vec<_> = data.chunks(SHARD_BYTES).collect();
    let kernels = rusty_erasure_accel::kernels().map_or("scalar", |kernels| kernels.name);
    println!("Kernels: {kernels}\n");
    println!("| Scheme | Encode (GB/s) | Decode, two missing (GB/s) |\n|---|---|---|");
    for scheme in ["2+2", "4+2", "6+3", "8+4", "10+4", "16+8"] {
        let scheme: Scheme = scheme.parse()?;
        let (k, m) = (scheme.data(), scheme.parity());
        let codec = Codec::new(scheme);
        let decoder = codec
            .decoder(&Vec::from_iter(2..k + 2), &[0, 1])
            .ok_or("the scheme needs at least two parity shards")?;
        let encode = throughput(&shards, k, m, |data, parity| codec.encode(data, parity));
        let decode = throughput(&shards, k, 2, |present, lost| decoder.decode(present, lost));
        println!("| {scheme} | {encode:.1} | {decode:.1} |");
    }
    Ok(())
}
