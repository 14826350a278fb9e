//! Compares Linux's I/O methods (`linux`). On other platforms it only reports an error.

#[cfg(target_os = "linux")]
mod linux;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    #[cfg(target_os = "linux")]
    return linux::run();
    #[cfg(not(target_os = "linux"))]
    Err("this benchmark runs only on Linux".into())
}
