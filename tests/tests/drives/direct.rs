//! Large bodies that are written straight to the drives of one node.

use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt;
use futures::future::{join, join_all};
use minikv_base::env::clock;
use minikv_cluster::kv::{
    AccountId, Conditions, KvError, Limit, Lock, NewContent, NewPart, NewVersion, StageWriter,
    VersionSelector,
};
use minikv_node::drives::{DriveCondition, PackLimits, SchemeChoice};
use minikv_sim::{MountHealth, run};
use minikv_tests::cluster::drives::{CAPACITY, path};
use minikv_tests::invariants::packs::fragment_files;

use super::machine::{COMPLETE, Machine, content, options};

/// Six stripes and a short one under 4+2.
const LEN: u64 = 200_000;

fn object(n: u64) -> Bytes {
    content(n, LEN)
}

impl Machine {
    async fn open(&self, n: u64, declared: Option<u64>) -> StageWriter {
        let (kv, any) = (self.node.kv(), Conditions::default());
        let stage = kv.open_direct_stage(&self.bucket, n.to_string().into(), declared, &any);
        stage.await.unwrap()
    }

    /// Opens a stage, and waits until the first half of the object is on the drives.
    pub async fn begin(&self, n: u64) -> StageWriter {
        let mut stage = self.open(n, Some(LEN)).await;
        let half = object(n).slice(..LEN as usize / 2);
        stage.write(half).await.unwrap();
        clock::sleep(Duration::from_millis(500)).await;
        stage
    }

    async fn finish(&self, n: u64, mut stage: StageWriter) -> Result<(), KvError> {
        stage.write(object(n).slice(stage.len() as usize..)).await?;
        self.claim(n, NewContent::Staged(stage.finish().await?), LEN)
            .await
    }

    async fn claim(&self, n: u64, content: NewContent, size: u64) -> Result<(), KvError> {
        let new = NewVersion {
            size,
            ..NewVersion::default()
        };
        let (kv, key) = (self.node.kv(), n.to_string().into());
        let put = kv.put(&self.bucket, key, new, content, Conditions::default());
        put.await.map(drop)
    }

    pub async fn append_all(&self, keys: &[u64]) {
        for n in keys {
            self.put_direct(*n, object(*n)).await.unwrap();
        }
    }

    /// Uploads object `n`. If `is_busy`, object 1 meanwhile fills a queue of frames of up to 64 KiB.
    pub async fn upload_beside_log(&self, n: u64, len: u64, is_busy: bool) {
        self.disks.root().set_write_rate(200_000);
        let fill_log = async {
            if is_busy {
                self.put(1, content(1, 4 * LEN)).await.unwrap();
            }
        };
        let upload = async {
            clock::sleep(Duration::from_secs(1)).await;
            let mut stage = self.open(n, Some(len)).await;
            stage.write(content(n, len)).await.unwrap();
            let staged = NewContent::Staged(stage.finish().await.unwrap());
            self.claim(n, staged, len).await.unwrap();
        };
        join(fill_log, upload).await;
        self.disks.root().set_write_rate(0);
    }

    pub async fn expect(&self, keys: &[u64]) {
        for n in keys {
            assert!(self.get(*n).await.unwrap() == object(*n), "object {n}");
        }
    }

    fn fallbacks(&self) -> u64 {
        self.node.drives().direct_write_counts().fallbacks
    }
}

#[test]
fn large_object_is_written_once_and_survives_m_drives() {
    run(1, async {
        let machine = Machine::ready(options(6)).await;
        let keys = machine.keys_of_one_shard(3);
        machine.append_all(&keys).await;
        let status = machine.status().await;
        assert_eq!((status.packs, status.loose_bytes), (1, 0));
        assert_eq!(machine.bytes_on_drives(), 3 * 6 * 13 * 4096);
        assert_eq!(machine.violations(COMPLETE), [""; 0]);
        let root = machine.disks.root();
        let sample = object(0).slice(1000..1032);
        for (file, _) in root.files() {
            let contents = root.contents(&file).unwrap();
            assert!(!contents.windows(32).any(|it| it == sample), "{file:?}");
        }

        machine.set_health(&[0, 3], MountHealth::Failing);
        machine.expect(&keys).await;
        let (kv, key) = (machine.node.kv(), keys[1].to_string());
        let version = kv.head(&machine.bucket, key.as_bytes(), &VersionSelector::Current);
        let version = version.await.unwrap().unwrap();
        for range in [0..1, 8_000..40_000, 196_400..LEN] {
            let read = kv.content(&version, range.clone()).try_collect::<Vec<_>>();
            let wanted = object(keys[1]).slice(range.start as usize..range.end as usize);
            assert!(read.await.unwrap().concat() == wanted, "{range:?}");
        }
    });
}

#[test]
fn packs_are_reused_after_a_restart_until_they_are_full() {
    run(2, async {
        let mut options = options(6);
        options.limits.packs.pack_bytes = 2 * LEN;
        let machine = Machine::ready(options.clone()).await;
        let keys = machine.keys_of_one_shard(7);
        let stages = join_all(keys[..3].iter().map(|n| machine.begin(*n))).await;
        for (n, stage) in keys.iter().zip(stages) {
            machine.finish(*n, stage).await.unwrap();
        }
        let machine = Machine::start(machine.kill(), options).await.unwrap();
        machine.flush().await;
        machine.append_all(&keys[3..6]).await;
        assert_eq!(machine.status().await.packs, 3);
        machine.append_all(&keys[6..]).await;
        assert_eq!((machine.status().await.packs, machine.fallbacks()), (4, 0));
        machine.expect(&keys).await;
    });
}

#[test]
fn body_of_unknown_length_goes_to_the_drives_only_if_it_is_large() {
    run(3, async {
        let machine = Machine::ready(options(6)).await;
        for (n, len) in [(1, 8_192), (2, 8_196), (3, LEN)] {
            let mut stage = machine.open(n, None).await;
            for piece in content(n, len).chunks(3_000) {
                stage.write(Bytes::copy_from_slice(piece)).await.unwrap();
            }
            let staged = NewContent::Staged(stage.finish().await.unwrap());
            machine.claim(n, staged, len).await.unwrap();
            assert!(machine.get(n).await.unwrap() == content(n, len));
            assert_eq!(machine.status().await.loose_bytes, 8_192);
        }
    });
}

#[test]
fn smaller_body_goes_to_the_drives_only_while_the_log_is_busy() {
    // The threshold is 8 KiB.
    for (memory_mib, is_busy, len, is_direct) in [
        (16 << 10, true, 2_048, true),
        (16 << 10, true, 8_192, true),
        (16 << 10, true, 2_044, false),
        (16 << 10, false, 8_192, false),
        (256, true, 8_192, false),
    ] {
        run(31, async move {
            minikv_sim::set_machine(minikv_sim::Machine {
                memory_mib,
                cores: 2,
            });
            let mut options = options(6);
            options.limits.frame_window_bytes = 64 << 10;
            let machine = Machine::ready(options).await;
            machine.upload_beside_log(2, len, is_busy).await;
            let counts = machine.node.drives().direct_write_counts();
            let expected = if is_direct { len } else { 0 };
            assert_eq!((counts.bytes, counts.fallbacks), (expected, 0), "{len}");
            assert!(machine.get(2).await.unwrap() == content(2, len));
        });
    }
}

#[test]
fn upload_survives_m_drives_that_fail_hang_or_fill_up() {
    let faults: [fn(&Machine); 4] = [
        |machine| machine.set_health(&[1, 4], MountHealth::Failing),
        |machine| machine.set_health(&[2], MountHealth::Hanging),
        |machine| machine.set_health(&[0, 5], MountHealth::ReadOnly),
        |machine| machine.disks.disk(path(3)).unwrap().set_capacity(0),
    ];
    for (seed, fault) in (5..).zip(faults) {
        run(seed, async move {
            let machine = Machine::ready(options(6)).await;
            let keys = machine.keys_of_one_shard(3);
            machine.append_all(&keys[..1]).await;
            // Without a length, nothing is allocated in advance.
            let mut stage = machine.open(keys[1], None).await;
            stage.write(object(keys[1]).slice(..100_000)).await.unwrap();
            clock::sleep(Duration::from_millis(500)).await;
            fault(&machine);
            let began = clock::now();
            machine.finish(keys[1], stage).await.unwrap();
            machine.append_all(&keys[2..]).await;
            assert!(
                began.elapsed() < Duration::from_secs(8),
                "{:?}",
                began.elapsed()
            );
            assert_eq!(machine.fallbacks(), 2);
            machine.expect(&keys).await;

            for (at, disk) in machine.disks.mounts() {
                disk.set_capacity(CAPACITY);
                machine.disks.heal(at).unwrap();
            }
            machine.flush().await;
            machine.settle().await;
            machine.expect(&keys).await;
        });
    }
}

#[test]
fn upload_survives_if_all_drives_reject_pieces_that_they_have_accepted() {
    run(25, async {
        let machine = Machine::ready(options(6)).await;
        let stage = machine.begin(1).await;
        machine.set_health(&[0, 1, 2, 3, 4, 5], MountHealth::ReadOnly);
        machine.finish(1, stage).await.unwrap();
        assert_eq!(machine.fallbacks(), 1);
        machine.expect(&[1]).await;
    });
}

#[test]
fn upload_fails_without_harm_if_more_than_m_drives_fail() {
    run(10, async {
        let machine = Machine::ready(options(6)).await;
        let keys = machine.keys_of_one_shard(2);
        machine.append_all(&keys[..1]).await;
        let stage = machine.begin(keys[1]).await;
        machine.set_health(&[0, 1, 2], MountHealth::Failing);
        let finished = machine.finish(keys[1], stage).await;
        assert!(
            matches!(finished, Err(KvError::Unavailable(_))),
            "{finished:?}"
        );
        (0..3).for_each(|drive| machine.disks.heal(path(drive)).unwrap());
        machine.settle().await;
        machine.expect(&keys[..1]).await;
    });
}

#[test]
fn space_of_an_abandoned_upload_is_freed_without_reading_its_pack() {
    run(11, async {
        let machine = Machine::ready(options(6)).await;
        let keys = machine.keys_of_one_shard(3);
        machine.append_all(&keys[..1]).await;
        let before = machine.bytes_on_drives();
        let stages = [machine.begin(keys[1]).await, machine.begin(keys[2]).await];
        clock::sleep(Duration::from_secs(10)).await;
        assert_eq!(machine.bytes_on_drives(), 3 * before);
        drop(stages);
        clock::sleep(Duration::from_secs(10)).await;
        assert_eq!(machine.bytes_on_drives(), before);
        let drives = machine.node.drives().metrics().drives;
        assert!(drives.iter().all(|(_, drive)| drive.read_bytes == 0));
        machine.expect(&keys[..1]).await;
    });
}

#[test]
fn drain_revokes_a_lease_and_the_upload_still_succeeds() {
    run(12, async {
        let machine = Machine::ready(options(7)).await;
        let keys = machine.keys_of_one_shard(2);
        machine.append_all(&keys[..1]).await;
        let mut stage = machine.open(keys[1], Some(LEN)).await;
        stage.write(object(keys[1])).await.unwrap();
        let staged = NewContent::Staged(stage.finish().await.unwrap());

        let drives = machine.status().await.drives;
        let used = drives.iter().position(|drive| drive.fragments > 0).unwrap();
        let number = drives[used].number.unwrap();
        machine.node.drives().drain(number).await.unwrap();
        clock::sleep(Duration::from_secs(15)).await;
        assert_eq!(
            machine.status().await.drives[used].condition,
            DriveCondition::Drained
        );
        machine.claim(keys[1], staged, LEN).await.unwrap();
        assert_eq!(machine.status().await.loose_bytes, LEN);
        machine.settle().await;
        machine.expect(&keys).await;
    });
}

#[test]
fn drain_of_more_than_m_drives_waits_for_an_upload() {
    run(21, async {
        let mut options = options(5);
        options.drives.parity = Some(1);
        let machine = Machine::ready(options).await;
        let (drives, keys) = (machine.node.drives(), machine.keys_of_one_shard(2));
        let scheme = SchemeChoice::Fixed("2+1".parse().unwrap());
        drives.set_scheme(scheme).await.unwrap();
        machine.append_all(&keys[..1]).await;
        let stage = machine.begin(keys[1]).await;
        let status = machine.status().await.drives;
        for drive in status.iter().filter(|drive| drive.fragments > 0).take(2) {
            drives.drain(drive.number.unwrap()).await.unwrap();
        }
        clock::sleep(Duration::from_secs(20)).await;
        machine.finish(keys[1], stage).await.unwrap();
        clock::sleep(Duration::from_secs(20)).await;
        let status = machine.status().await.drives.into_iter();
        let drained = status.filter(|drive| drive.condition == DriveCondition::Drained);
        assert_eq!(drained.count(), 2);
        machine.expect(&keys).await;
    });
}

#[test]
fn drive_is_in_use_during_the_first_run_of_a_pack() {
    run(22, async {
        let mut options = options(5);
        options.drives.parity = Some(1);
        let machine = Machine::ready(options).await;
        let drives = machine.node.drives();
        let scheme = SchemeChoice::Fixed("2+1".parse().unwrap());
        drives.set_scheme(scheme).await.unwrap();
        let stage = machine.begin(0).await;
        let status = machine.status().await.drives;
        let used: Vec<_> = (0..5).filter(|at| status[*at].fragments > 0).collect();
        assert_eq!(used.len(), 3);
        let number = |index: usize| status[used[index]].number.unwrap();

        drives.drain(number(0)).await.unwrap();
        clock::sleep(Duration::from_secs(20)).await;
        let condition = machine.status().await.drives[used[0]].condition;
        assert_eq!(condition, DriveCondition::Draining);
        drives.remove(number(0), false).await.unwrap();
        let error = drives.remove(number(1), false).await.unwrap_err();
        assert!(error.to_string().contains("cannot be read"), "{error}");
        machine.finish(0, stage).await.unwrap();
        machine.expect(&[0]).await;
    });
}

#[test]
#[ignore = "slow"]
fn uploads_do_not_wait_for_a_hanging_drive_one_after_another() {
    run(23, async {
        let mut options = options(6);
        options.limits.packs = PackLimits::default();
        let machine = Machine::ready(options).await;
        // A simulated machine writes eight stripes at once.
        let (len, mut stages) = ((4 << 20) + 1, Vec::new());
        for n in 0..10 {
            stages.push(machine.open(n, Some(len)).await);
        }
        machine.set_health(&[2], MountHealth::Hanging);
        let (body, began) = (content(0, len), clock::now());
        let uploads = stages.into_iter().map(|mut stage| async {
            stage.write(body.clone()).await.unwrap();
            stage.finish().await.unwrap();
        });
        join_all(uploads).await;
        assert_eq!(machine.fallbacks(), 10);
        let elapsed = began.elapsed();
        assert!(elapsed < Duration::from_secs(8), "{elapsed:?}");
    });
}

#[test]
fn body_with_a_rejected_piece_is_not_finished() {
    run(22, async {
        let machine = Machine::ready(options(6)).await;
        let limit = Limit {
            bytes: Some(LEN),
            objects: None,
        };
        let (kv, account) = (machine.node.kv(), AccountId::Bucket(machine.bucket.id));
        kv.set_limit(account, limit).await.unwrap();
        let mut stage = machine.open(1, Some(LEN - 2)).await;
        stage.write(object(1).slice(2..)).await.unwrap();
        assert!(stage.write(Bytes::from_static(b"x")).await.is_err());
        assert!(stage.finish().await.is_err());
    });
}

#[test]
fn scrub_finds_and_rebuilds_a_corrupt_fragment_of_an_appendable_pack() {
    run(13, async {
        let machine = Machine::ready(options(3)).await;
        let keys = machine.keys_of_one_shard(2);
        machine.append_all(&keys).await;
        let disk = machine.disks.disk(path(1)).unwrap();
        let (file, len) = fragment_files(&disk).remove(0);
        disk.flip_bit(file, len - 100, 1).unwrap();
        let (_, damaged) = machine.node.drives().scrub_now().await.unwrap();
        assert_eq!(damaged.len(), 1);
        machine.settle().await;
        machine.set_health(&[0], MountHealth::Failing);
        machine.expect(&keys).await;
    });
}

#[test]
fn deletes_free_the_space_of_an_appendable_pack() {
    run(14, async {
        let mut options = options(6);
        options.limits.sweep_every = Duration::from_secs(1);
        let machine = Machine::ready(options).await;
        let keys = machine.keys_of_one_shard(4);
        machine.append_all(&keys).await;
        let before = machine.bytes_on_drives();
        machine.delete(keys[1]).await;
        machine.delete(keys[3]).await;
        clock::sleep(Duration::from_secs(30)).await;
        assert!(machine.bytes_on_drives() <= before / 2);
        machine.expect(&[keys[0], keys[2]]).await;
        machine.settle().await;
    });
}

#[test]
fn stalled_uploads_cannot_take_unbounded_memory_or_block_others() {
    run(15, async {
        let mut options = options(6);
        options.limits.packs = PackLimits::default();
        let machine = Machine::ready(options).await;
        let mut stalled = Vec::new();
        while machine.fallbacks() == 0 {
            stalled.push(machine.open(stalled.len() as u64, Some(8 << 20)).await);
            // A simulated machine has 16 GiB, of which a 256th holds 16 stripes.
            assert!(stalled.len() <= 17);
        }
        assert_eq!(stalled.len(), 17);
    });
}

#[test]
#[ignore = "slow"]
fn uploads_wait_for_busy_drives_instead_of_going_to_the_log() {
    run(24, async {
        let mut options = options(6);
        options.limits.packs = PackLimits::default();
        let machine = Machine::ready(options).await;
        let slow = MountHealth::Slow(Duration::from_millis(250));
        machine.set_health(&[0, 1, 2, 3, 4, 5], slow);
        // A simulated machine admits 16 at once.
        let (body, began) = (content(0, (4 << 20) + 4), clock::now());
        let uploads = (0..40).map(|n| machine.put_direct(n, body.clone()));
        assert!(join_all(uploads).await.iter().all(Result::is_ok));
        assert!(
            began.elapsed() > Duration::from_secs(4),
            "{:?}",
            began.elapsed()
        );
        assert_eq!(machine.fallbacks(), 0);
    });
}

#[test]
#[ignore = "slow"]
fn long_uploads_take_turns_with_a_new_one() {
    run(26, async {
        let mut options = options(6);
        options.limits.packs = PackLimits::default();
        let machine = Machine::ready(options).await;
        let stripe = content(0, 4 << 20);
        let upload = async |n| {
            let mut stage = machine.open(n, Some(8 << 20)).await;
            for _ in 0..2 {
                clock::sleep(Duration::from_millis(1500)).await;
                stage.write(stripe.clone()).await.unwrap();
            }
        };
        join_all((0..17).map(upload)).await;
        assert_eq!(machine.fallbacks(), 0);
    });
}

#[test]
fn hundred_parallel_parts_all_go_to_the_drives() {
    const PART: u64 = 12_000;
    for declared in [Some(PART), None] {
        run(27, async move {
            let machine = Machine::ready(options(6)).await;
            let (kv, bucket, key) = (machine.node.kv(), &machine.bucket, Bytes::from("key"));
            let upload = kv.create_upload(bucket, key.clone(), Bytes::new(), Lock::default());
            let upload = upload.await.unwrap().id;
            let put_part = async |number: u32| {
                clock::sleep(Duration::from_millis(20) * number).await;
                let stage = kv.open_direct_part_stage(bucket, key.clone(), upload, declared);
                let mut stage = stage.await.unwrap();
                stage.write(content(number.into(), PART)).await.unwrap();
                clock::sleep(Duration::from_secs(5)).await;
                let staged = NewContent::Staged(stage.finish().await.unwrap());
                let new = NewPart {
                    etag: "etag".to_owned(),
                    size: PART,
                    meta: Bytes::new(),
                };
                let put = kv.put_part(bucket, key.clone(), upload, number, new, staged);
                put.await.unwrap();
            };
            join_all((1..=100).map(put_part)).await;
            assert_eq!(machine.fallbacks(), 0, "declared: {declared:?}");
            assert_eq!(machine.status().await.loose_bytes, 0);
        });
    }
}

#[test]
fn leases_that_do_not_end_delay_only_the_first_upload() {
    for restarts in [false, true] {
        run(30, async move {
            let mut machine = Machine::ready(options(6)).await;
            let (keys, mut stalled) = (machine.keys_of_one_shard(66), Vec::new());
            for n in &keys[..64] {
                stalled.push(machine.open(*n, Some(LEN)).await);
            }
            if restarts {
                machine = Machine::start(machine.kill(), options(6)).await.unwrap();
                machine.flush().await;
            }
            let mut seconds = Vec::new();
            for n in &keys[64..] {
                let began = clock::now();
                machine.append_all(&[*n]).await;
                seconds.push(began.elapsed().as_secs());
            }
            assert!(seconds[0] <= 31 && seconds[1] <= 1, "{seconds:?}");
            assert!(restarts || (seconds[0] >= 30 && machine.fallbacks() == 2));
            machine.expect(&keys[64..]).await;
        });
    }
}

/// Shorter frames cost more wakeups and page faults.
#[test]
fn concurrent_runs_keep_full_frames_if_memory_allows() {
    for (memory_mib, frame_len) in [(16 << 10, 1 << 20), (4 << 10, 512 << 10)] {
        run(34, async move {
            minikv_sim::set_machine(minikv_sim::Machine {
                memory_mib,
                cores: 2,
            });
            let mut options = options(6);
            options.limits.chunk_bytes = 4 << 20;
            let machine = Machine::ready(options).await;
            let mut stages = Vec::new();
            for n in 0..20 {
                stages.push(machine.open(n, Some(LEN)).await);
            }
            assert_eq!(stages[19].frame_len(), frame_len);
            assert_eq!(machine.fallbacks(), 0);
        });
    }
}

#[test]
#[ignore = "slow"]
fn bodies_that_wait_for_a_lease_give_up_memory_that_others_need() {
    run(33, async {
        minikv_sim::set_machine(minikv_sim::Machine {
            memory_mib: 1 << 10,
            cores: 2,
        });
        let mut options = options(6);
        options.limits.packs = PackLimits::default();
        let machine = Machine::ready(options).await;
        let keys = machine.keys_of_one_shard(68);
        // A lease lasts until its claim.
        for n in &keys[..64] {
            let mut stage = machine.open(*n, Some(8 << 20)).await;
            stage.write(content(*n, 4)).await.unwrap();
            stage.finish().await.unwrap();
        }
        // Four buffers take all memory for receiving.
        let (buffer, mut stages) = (content(0, 4 << 20), Vec::new());
        for n in &keys[64..] {
            let mut stage = machine.open(*n, None).await;
            stage.write(buffer.clone()).await.unwrap();
            stages.push(stage);
        }
        let writes = stages.iter_mut().map(|stage| stage.write(content(0, 4)));
        let elsewhere = (1..).find(|n| machine.shard(*n) != machine.shard(0));
        let upload = machine.put_direct(elsewhere.unwrap(), content(1, 5 << 20));
        let (written, uploaded) = join(join_all(writes), upload).await;
        assert!(written.iter().all(Result::is_ok) && uploaded.is_ok());
        let counts = machine.node.drives().direct_write_counts();
        assert_eq!(counts.bytes, 64 * 4 + (5 << 20));
    });
}

#[test]
fn download_reads_from_all_data_drives_at_once() {
    run(16, async {
        let machine = Machine::ready(options(6)).await;
        machine.append_all(&[1]).await;
        let delay = Duration::from_millis(100);
        machine.set_health(&[0, 1, 2, 3, 4, 5], MountHealth::Slow(delay));
        let began = clock::now();
        machine.expect(&[1]).await;
        // The object has 25 cells.
        assert!(began.elapsed() < 5 * delay, "{:?}", began.elapsed());
    });
}

#[test]
fn download_without_two_drives_reads_no_more_than_with_them() {
    for failed in [[0, 1], [2, 3], [4, 5]] {
        run(28, async move {
            let machine = Machine::ready(options(6)).await;
            machine.append_all(&[1]).await;
            let read_bytes = || {
                let drives = machine.node.drives().metrics().drives;
                drives.iter().map(|one| one.1.read_bytes).sum::<u64>()
            };
            machine.set_health(&failed, MountHealth::Failing);
            // The first download notices the failures.
            machine.expect(&[1]).await;
            let before = read_bytes();
            machine.expect(&[1]).await;
            let read = read_bytes() - before;
            assert!((LEN..=4 * 13 * 4096).contains(&read), "{read} bytes");
        });
    }
}

#[test]
fn drives_keep_reading_while_the_client_receives() {
    run(29, async {
        let machine = Machine::ready(options(6)).await;
        // About a hundred cells, which is three times the read-ahead.
        let body = content(1, 4 * LEN);
        machine.put_direct(1, body.clone()).await.unwrap();
        let delay = Duration::from_millis(50);
        machine.set_health(&[0, 1, 2, 3, 4, 5], MountHealth::Slow(delay));
        let kv = machine.node.kv();
        let version = kv.head(&machine.bucket, b"1", &VersionSelector::Current);
        let version = version.await.unwrap().unwrap();
        let mut pieces = kv.content(&version, 0..4 * LEN);
        let mut received = pieces.try_next().await.unwrap().unwrap().to_vec();
        let mut waited = Duration::ZERO;
        while received.len() < body.len() {
            clock::sleep(4 * delay).await;
            let began = clock::now();
            received.extend_from_slice(&pieces.try_next().await.unwrap().unwrap());
            waited += began.elapsed();
        }
        assert!(received == body);
        assert_eq!(waited, Duration::ZERO);
    });
}

#[test]
fn stalled_downloads_do_not_take_a_busy_drive_offline() {
    // In one of the cases, the first cell arrives while other reads wait for a place in a drive's queue.
    for busy in [[0, 1, 2], [3, 4, 5]] {
        run(32, async move {
            minikv_sim::set_machine(minikv_sim::Machine {
                memory_mib: 512 << 10,
                cores: 2,
            });
            let machine = Machine::ready(options(6)).await;
            machine.append_all(&[1]).await;
            let slow = |ms| MountHealth::Slow(Duration::from_millis(ms));
            machine.set_health(&[0, 1, 2, 3, 4, 5], slow(1));
            machine.set_health(&busy, slow(100));
            let kv = machine.node.kv();
            let version = kv.head(&machine.bucket, b"1", &VersionSelector::Current);
            let version = version.await.unwrap().unwrap();
            let download = async |_| {
                let mut pieces = kv.content(&version, 0..LEN);
                let first = pieces.try_next().await.unwrap().unwrap();
                clock::sleep(Duration::from_secs(30)).await;
                let rest: Vec<Bytes> = pieces.try_collect().await.unwrap();
                assert!([first.to_vec(), rest.concat()].concat() == object(1));
            };
            join_all((0..30).map(download)).await;
            let drives = machine.node.drives().metrics().drives;
            assert!(drives.iter().all(|(_, drive)| drive.errors == 0));
        });
    }
}
