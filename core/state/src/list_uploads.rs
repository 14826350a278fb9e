//! Lists the open uploads of a bucket, by key and then by age.

use bytes::Bytes;
use minikv_base::ids::{BucketId, UploadId, VShard};
use minikv_base::types::{Upload, UploadsItem, UploadsPage, UploadsRequest};
use minikv_proto::row;
use minikv_storage::engine::{EngineError, RowIter, View};

use super::keys::{self, KeyRange};
use super::list::{ListLine, ListSource, ListStep, RollUp, Stopped, merge, page_size};
use super::read::bucket_usage;
use super::write_set::{damaged, decode};

pub fn page(
    view: &dyn View,
    vshards: &[VShard],
    bucket: BucketId,
    request: &UploadsRequest,
) -> Result<UploadsPage, EngineError> {
    // Most groups have none, and one lookup saves a seek in each shard.
    if bucket_usage(view, bucket)?.uploads == 0 {
        return Ok(UploadsPage {
            items: Vec::new(),
            truncated: false,
        });
    }
    let roll_up = RollUp {
        prefix: &request.prefix,
        delimiter: &request.delimiter,
    };
    let mut sources: Vec<Uploads> = vshards
        .iter()
        .filter_map(|&vshard| Uploads::begin(view, vshard, bucket, request, &roll_up))
        .collect();
    let lines = match merge(&mut sources, &roll_up, page_size(request.max)) {
        Ok(lines) => lines,
        Err(Stopped::Engine(error)) => return Err(error),
        Err(Stopped::Undecided(_)) => return Err(damaged(b"", "an upload cannot have an intent")),
    };
    let items = lines.lines.into_iter().map(|line| match line {
        ListLine::Item(upload) => UploadsItem::Upload(upload),
        ListLine::Prefix(prefix) => UploadsItem::Prefix(prefix),
    });
    Ok(UploadsPage {
        items: items.collect(),
        truncated: lines.truncated,
    })
}

struct Uploads<'a> {
    view: &'a dyn View,
    vshard: VShard,
    bucket: BucketId,
    rows: RowIter<'a>,
    end: Bytes,
}

impl<'a> Uploads<'a> {
    fn begin(
        view: &'a dyn View,
        vshard: VShard,
        bucket: BucketId,
        request: &UploadsRequest,
        roll_up: &RollUp,
    ) -> Option<Uploads<'a>> {
        let KeyRange { mut from, to } = keys::open_uploads(vshard, bucket, &request.prefix);
        let after = &request.after;
        if !after.is_empty() {
            let past = if let Some(prefix) = roll_up.of(after) {
                keys::open_uploads(vshard, bucket, prefix).to
            } else if let Some(name) = request.after_upload.and_then(UploadId::open) {
                keys::just_after(&keys::open_upload(vshard, bucket, after, &name))
            } else {
                keys::open_uploads_of_key(vshard, bucket, after).to
            };
            from = from.max(past);
        }
        (from < to).then(|| Uploads {
            view,
            vshard,
            bucket,
            rows: view.scan(&from, &to),
            end: to,
        })
    }
}

impl ListSource for Uploads<'_> {
    type Item = Upload;

    fn bytes(upload: &Upload) -> usize {
        upload.key.len() + upload.meta.len()
    }

    fn next(&mut self, rows_read: &mut u32) -> Result<ListStep<Upload>, Stopped> {
        let Some(found) = self.rows.next() else {
            return Ok(ListStep::End);
        };
        let (row_key, row) = found?;
        *rows_read += 1;
        let parsed = keys::parse_open_upload(&row_key);
        let (_, key, name) = parsed.ok_or_else(|| damaged(&row_key, "key of an upload"))?;
        let open: row::OpenUpload = decode(&row_key, row)?;
        let id = UploadId::of_name(name);
        Ok(ListStep::Item(
            key.clone(),
            Upload {
                key,
                id,
                created_ms: open.created_ms,
                meta: open.meta,
            },
        ))
    }

    fn skip_past(&mut self, prefix: &[u8]) {
        let past = keys::open_uploads(self.vshard, self.bucket, prefix).to;
        self.rows = self.view.scan(&past, &self.end);
    }
}
