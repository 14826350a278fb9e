//! `--backup`: exports from a backup instead of a server, one shard at a time.
//!
//! Always true: the data passes through the server's own decoding stages, so the files are those that
//! a restored server would give.
//!
//! Elsewhere: finding rows and data in the backup (`backup::reader`).

use std::fs::File;
use std::ops::Range;

use bytes::Bytes;
use futures::future::try_join;
use futures::{StreamExt, stream};
use indicatif::ProgressBar;
use minikv_base::env::task::read_ahead_unordered;
use minikv_base::ids::{BucketId, VShard};
use minikv_base::types::KvError;
use minikv_config::sources::ConfigArguments;
use minikv_config::{Environment, load};
use minikv_model::object::encryption::ring::KeyRing;
use minikv_server::offline;
use minikv_service::ops::decode_version;
use minikv_service::store::{ContentBytes, Stage};
use minikv_state::keys;
use tokio::sync::{mpsc, oneshot};

use super::{ExportSummary, Object, PARALLEL, Pass, Selection};
use crate::backup::reader::{BackedUpObject, BackupReader};
use crate::backup::unreadable::blocks_all_reads;
use minikv_client::exit::{Exit, Failure, chain};
use minikv_client::output::Output;

pub(super) struct BackupExport<'a> {
    reader: &'a BackupReader,
    bucket: &'a str,
    id: BucketId,
    output: Output,
}

impl<'a> BackupExport<'a> {
    pub async fn new(
        reader: &'a BackupReader,
        bucket: &'a str,
        output: Output,
    ) -> Result<BackupExport<'a>, Failure> {
        let id = reader.bucket(bucket).await?;
        Ok(BackupExport {
            reader,
            bucket,
            id,
            output,
        })
    }

    pub async fn all(
        &self,
        selection: Selection<'_>,
        mut pass: Pass<'_>,
    ) -> Result<ExportSummary, Failure> {
        let ring = match pass {
            Pass::Write(_) => Some(self.key_ring().await?),
            _ => None,
        };
        let (mut done, bar) = (ExportSummary::default(), self.output.progress_bar(0));
        for vshard in (0..=u8::MAX).map(VShard) {
            let mut range = keys::currents(vshard, self.id, selection.prefix.as_bytes());
            loop {
                let mut found = match self.reader.objects(&mut range).await {
                    Ok(Some(found)) => found,
                    Ok(None) => break,
                    Err(failure) if blocks_all_reads(&failure) => return Err(failure),
                    // A file whose object cannot be listed is not written either. The next pass reports it.
                    Err(_) if pass.is_preliminary() => break,
                    // The other shards have pages of their own.
                    Err(failure) => {
                        done.is_incomplete = true;
                        bar.suspend(|| self.output.warn(&failure));
                        break;
                    }
                };
                found.retain(|object| selection.includes(&object.version.key));
                let objects = found
                    .iter()
                    .map(|object| Object::from_version(&object.version))
                    .collect::<Result<Vec<Object>, Failure>>()?;
                let Some((to, ring)) = pass.visit(&objects, self.output)?.zip(ring.as_ref()) else {
                    continue;
                };
                let sizes = objects.iter().map(|object| object.size);
                bar.inc_length(sizes.fold(0, u64::saturating_add));
                let bar = &bar;
                let writes = objects
                    .iter()
                    .zip(&found)
                    .map(|(object, found)| async move {
                        let fill = async |file: &mut File| self.copy(ring, found, file, bar).await;
                        (object, super::write(object, to, bar, fill).await)
                    });

                read_ahead_unordered(stream::iter(writes), PARALLEL, async |mut writes| {
                    while let Some((object, written)) = writes.next().await {
                        match written {
                            Err(failure) if blocks_all_reads(&failure) => {
                                return Err(failure);
                            }
                            written => done.count(self.bucket, object, written, bar, self.output),
                        }
                    }
                    Ok(())
                })
                .await?;
            }
        }
        bar.finish_and_clear();
        Ok(done)
    }

    async fn key_ring(&self) -> Result<KeyRing, Failure> {
        let loaded = load(&ConfigArguments::default(), &Environment::of_process())?;
        let (ring, kms_error) = offline::ring_for_backup(&loaded, self.reader.keyring()?)
            .await
            .map_err(|error| Failure::new(Exit::Failure, chain(&error)))?;
        if let Some(why) = kms_error {
            let what = format!("encrypted objects cannot be read: {why}");
            self.output.warn(&Failure::new(Exit::Failure, what));
        }
        Ok(ring)
    }

    async fn copy(
        &self,
        ring: &KeyRing,
        object: &BackedUpObject,
        file: &mut File,
        bar: &ProgressBar,
    ) -> Result<(), Failure> {
        let (mut data, parts) = self.reader.data(object).await?;
        let (sender, mut requests) = mpsc::channel::<ReadRequest>(1);
        let serve = async {
            while let Some((range, reply)) = requests.recv().await {
                if reply.send(data.read(range).await?).is_err() {
                    break;
                }
            }
            Ok::<(), Failure>(())
        };
        let decode = async {
            let content = decode_version(
                ring,
                self.bucket,
                &object.version,
                &parts,
                Requester(sender),
            )
            .await
            .map_err(|error| Failure::new(Exit::Failure, chain(&error)))?;
            super::copy(content, file, bar).await
        };
        try_join(serve, decode).await.map(drop)
    }
}

type ReadRequest = (Range<u64>, oneshot::Sender<Bytes>);

/// The first decoding stage. Its streams must be `Send` and borrow nothing, so they request their
/// bytes from the task that has the backup.
#[derive(Clone)]
struct Requester(mpsc::Sender<ReadRequest>);

impl Requester {
    /// Returns the first bytes of the range.
    async fn request(&self, range: Range<u64>) -> Result<Bytes, KvError> {
        let closed = || KvError::Unavailable("the backup is no longer being read".to_owned());
        let (reply, replied) = oneshot::channel();
        self.0.send((range, reply)).await.map_err(|_| closed())?;
        replied.await.map_err(|_| closed())
    }
}

impl Stage for Requester {
    async fn read(&self, range: Range<u64>) -> Result<ContentBytes, KvError> {
        let Range { start, end } = range;
        let first = self.request(start..end).await?;
        let state = (self.clone(), start + first.len() as u64);
        let rest = stream::try_unfold(state, move |(this, start)| async move {
            if start == end {
                return Ok(None);
            }
            let bytes = this.request(start..end).await?;
            let next = start + bytes.len() as u64;
            Ok::<_, KvError>(Some((bytes, (this, next))))
        });
        Ok(ContentBytes::Stream {
            first,
            rest: rest.boxed(),
            len: end - start,
        })
    }
}
