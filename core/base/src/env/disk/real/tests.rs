//! Tests on a real temporary directory.
#![allow(clippy::unwrap_used)]

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures::executor::block_on;

use super::*;

fn new_file(dir: &tempfile::TempDir, name: &str) -> Arc<dyn File> {
    RealDisk
        .open(&dir.path().join(name), Open::CreateNew)
        .unwrap()
}

/// Runs a test with a new file of this platform's kind, and again with the fallback.
fn with_each_implementation(test: impl Fn(&dyn File, &Path)) {
    let dir = tempfile::tempdir().unwrap();
    test(&*new_file(&dir, "native"), &dir.path().join("native"));
    let path = dir.path().join("portable");
    test(
        &portable::PortableFile::new(fs::File::create_new(&path).unwrap()),
        &path,
    );
}

/// A batch has far more parts than one system call accepts, some of them empty.
#[test]
fn write_of_many_parts_reads_back_intact() {
    with_each_implementation(|file, _| {
        let parts: Vec<Bytes> = (0..3000_usize)
            .map(|n| Bytes::from(vec![n as u8; n % 7]))
            .collect();
        let whole: Vec<u8> = parts.iter().flatten().copied().collect();
        block_on(file.write_at(&parts, 5)).unwrap();
        block_on(file.sync_data()).unwrap();
        assert_eq!(file.len().unwrap(), 5 + whole.len() as u64);

        let mut back = vec![1; whole.len() + 100];
        assert_eq!(
            file.read_at(&mut back, 5).unwrap(),
            whole.len(),
            "only the end of the file makes a read short"
        );
        assert_eq!(back[..whole.len()], whole);
        // The data just written is cached. A file system without RWF_NOWAIT returns `None`, which
        // is also fine.
        let mut cached = vec![1; whole.len() + 100];
        if let Some(read) = file.try_read_at(&mut cached, 5) {
            assert_eq!(read.unwrap(), whole.len());
            assert_eq!(cached[..whole.len()], whole);
        }
        assert_eq!(file.read_at(&mut back, 1 << 40).unwrap(), 0);
    });
}

/// Direct writes cover whole blocks. The file must contain the given bytes wherever a write
/// starts.
#[test]
fn appends_of_any_length_read_back_intact() {
    with_each_implementation(|file, _| {
        file.allocate(16 << 20).unwrap();
        block_on(file.write_at(&[Bytes::from(vec![9; 5000])], 0)).unwrap();
        block_on(file.sync_data()).unwrap();
        file.expect_appends();
        let mut whole = vec![9; 5000];
        let lengths = [
            1,
            64,
            4031,
            4096,
            3,
            100_000,
            3 << 20,
            4096 - 64,
            2 << 20,
            1,
        ];
        for (n, len) in lengths.into_iter().enumerate() {
            let piece: Vec<u8> = (0..len).map(|at| (at % 251 + n) as u8).collect();
            let parts: Vec<Bytes> = piece.chunks(70_001).map(|c| c.to_vec().into()).collect();
            block_on(file.write_at(&parts, whole.len() as u64)).unwrap();
            whole.extend_from_slice(&piece);
            let mut back = vec![1; whole.len() + 4096];
            assert_eq!(file.read_at(&mut back, 0).unwrap(), back.len());
            assert!(
                back[..whole.len()] == whole[..],
                "append {n} of {len} bytes"
            );
            assert!(back[whole.len()..].iter().all(|byte| *byte == 0));
        }
        block_on(file.sync_data()).unwrap();
        assert_eq!(
            file.len().unwrap(),
            16 << 20,
            "appends never lengthen a file"
        );
        // A direct write cannot extend the file, so this one goes through the page cache.
        let rest = vec![7; (16 << 20) - whole.len()];
        block_on(file.write_at(&[rest.clone().into()], whole.len() as u64)).unwrap();
        block_on(file.write_at(&[Bytes::from_static(b"longer")], 16 << 20)).unwrap();
        let mut back = vec![0; 6];
        assert_eq!(file.read_at(&mut back, 16 << 20).unwrap(), 6);
        assert_eq!(&back, b"longer");
    });
}

#[test]
fn uncached_reads_return_any_range() {
    with_each_implementation(|file, _| {
        let bytes: Vec<u8> = (0..20_001).map(|at| (at % 251) as u8).collect();
        block_on(file.write_at(&[bytes.clone().into()], 0)).unwrap();
        for (at, len) in [(0, 4096), (1, 1), (4095, 4098), (19_000, 5000), (30_000, 9)] {
            let mut back = vec![0; len];
            let read = file.read_uncached_at(&mut back, at as u64).unwrap();
            let expected = bytes.get(at..bytes.len().min(at + len)).unwrap_or_default();
            assert_eq!(&back[..read], expected, "{len} bytes at {at}");
        }
    });
}

#[test]
fn uncached_read_into_an_aligned_buffer_stops_at_the_end_of_the_file() {
    with_each_implementation(|file, _| {
        let bytes: Vec<u8> = (0..20_001).map(|at| (at % 251) as u8).collect();
        block_on(file.write_at(&[bytes.clone().into()], 0)).unwrap();
        let mut memory = vec![0u8; 3 * 4096];
        let skip = memory.as_ptr().addr().wrapping_neg() % 4096;
        let back = &mut memory[skip..skip + 8192];
        for at in [0, 4096, 16_384, 20_480] {
            let read = file.read_uncached_at(back, at as u64).unwrap();
            let expected = bytes
                .get(at..bytes.len().min(at + 8192))
                .unwrap_or_default();
            assert_eq!(&back[..read], expected, "at {at}");
        }
    });
}

#[test]
fn open_file_detects_its_deletion() {
    with_each_implementation(|file, path| {
        assert!(!file.is_deleted());
        RealDisk.remove(path).unwrap();
        assert!(file.is_deleted());
    });
}

#[test]
fn allocation_reads_as_zeros_and_never_shortens_a_file() {
    with_each_implementation(|file, _| {
        block_on(file.write_at(&[Bytes::from_static(b"abc")], 0)).unwrap();
        file.allocate(1 << 20).unwrap();
        assert_eq!(file.len().unwrap(), 1 << 20);
        file.allocate(10).unwrap();
        assert_eq!(file.len().unwrap(), 1 << 20);
        let mut back = [9; 6];
        assert_eq!(file.read_at(&mut back, 0).unwrap(), 6);
        assert_eq!(&back, b"abc\0\0\0");
        file.set_len(2).unwrap();
        assert_eq!(file.read_at(&mut back, 0).unwrap(), 2);
    });
}

/// Recovery searches past a torn tail, through space that was only preallocated.
#[test]
fn next_data_is_found_past_preallocated_space() {
    with_each_implementation(|file, _| {
        file.allocate(64 << 20).unwrap();
        block_on(file.write_at(&[Bytes::from_static(b"abc")], 40 << 20)).unwrap();
        let found = file.next_data(0).unwrap().unwrap();
        assert!(found <= 40 << 20, "never past data: {found}");
        assert!(file.next_data(64 << 20).unwrap().is_none());
        block_on(file.sync_data()).unwrap();
        assert!(file.next_data(0).unwrap().unwrap() <= 40 << 20);
        assert!(
            file.next_data((40 << 20) + 1).unwrap().is_some(),
            "within the same page"
        );
    });
}

/// Users who can list the data directory must not be able to read root credentials and master
/// keys.
#[test]
fn only_its_owner_can_read_a_new_file() {
    let dir = tempfile::tempdir().unwrap();
    new_file(&dir, "f");
    let mode = fs::metadata(dir.path().join("f")).unwrap().mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[test]
fn names_are_created_renamed_listed_and_removed() {
    let dir = tempfile::tempdir().unwrap();
    let deep = dir.path().join("a/b");
    RealDisk.create_dir_all(&deep).unwrap();
    RealDisk.create_dir_all(&deep).unwrap();
    for name in ["z", "m"] {
        let file = RealDisk.open(&deep.join(name), Open::CreateNew).unwrap();
        block_on(file.write_at(&[Bytes::from(name)], 0)).unwrap();
    }
    RealDisk.create_dir_all(&deep.join("d")).unwrap();
    assert_eq!(
        RealDisk
            .open(&deep.join("z"), Open::CreateNew)
            .err()
            .unwrap()
            .kind(),
        io::ErrorKind::AlreadyExists
    );
    assert_eq!(
        RealDisk
            .open(&deep.join("none"), Open::Read)
            .err()
            .unwrap()
            .kind(),
        io::ErrorKind::NotFound
    );
    assert!(
        RealDisk.open(&deep, Open::Read).is_err(),
        "a directory is not a file"
    );

    let replaced = RealDisk.open(&deep.join("m"), Open::Read).unwrap();
    RealDisk.rename(&deep.join("z"), &deep.join("m")).unwrap();
    block_on(RealDisk.sync_dir(&deep)).unwrap();
    let names: Vec<_> = RealDisk.list(&deep).unwrap();
    assert_eq!(
        names,
        [
            DirEntry {
                path: deep.join("d"),
                len: 0,
                is_dir: true
            },
            DirEntry {
                path: deep.join("m"),
                len: 1,
                is_dir: false
            }
        ]
    );
    let mut byte = [0];
    replaced.read_at(&mut byte, 0).unwrap();
    assert_eq!(&byte, b"m", "an open handle keeps reading what it opened");
    RealDisk.remove(&deep.join("m")).unwrap();
    RealDisk.remove(&deep.join("d")).unwrap();
    assert!(RealDisk.list(&deep).unwrap().is_empty());
}

/// Two servers on one directory would destroy it.
#[test]
fn second_lock_attempt_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("lock");
    let held = RealDisk.lock(&path).unwrap();
    assert_eq!(
        RealDisk.lock(&path).err().unwrap().kind(),
        io::ErrorKind::WouldBlock
    );
    drop(held);
    RealDisk.lock(&path).unwrap();
}

/// A failed start removes its lock file while other processes are trying to acquire it.
#[test]
fn lock_has_one_holder_even_if_holders_remove_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("lock");
    let held = AtomicBool::new(false);
    let had: usize = std::thread::scope(|scope| {
        let holders: Vec<_> = (0..4)
            .map(|_| {
                scope.spawn(|| {
                    let mut had = 0;
                    for _ in 0..20_000 {
                        let Ok(lock) = RealDisk.lock(&path) else {
                            continue;
                        };
                        assert!(!held.swap(true, Ordering::SeqCst), "two holders");
                        had += 1;
                        held.store(false, Ordering::SeqCst);
                        RealDisk.remove(&path).unwrap();
                        drop(lock);
                    }
                    had
                })
            })
            .collect();
        holders.into_iter().map(|one| one.join().unwrap()).sum()
    });
    assert!(had > 1000, "{had}");
}

#[test]
fn space_is_what_the_file_system_reports() {
    let dir = tempfile::tempdir().unwrap();
    let space = RealDisk.space(dir.path()).unwrap();
    assert!(
        space.free <= space.capacity && space.capacity > 0,
        "{space:?}"
    );
}

/// A bug in a reader must not be able to change sealed segments.
#[test]
fn file_opened_for_reading_rejects_writes() {
    let dir = tempfile::tempdir().unwrap();
    drop(new_file(&dir, "f"));
    let file = RealDisk.open(&dir.path().join("f"), Open::Read).unwrap();
    assert!(block_on(file.write_at(&[Bytes::from_static(b"x")], 0)).is_err());
}
