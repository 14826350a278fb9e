//! Finds the sizes of the parts of an object at the source. A copy with the same sizes has the same ETag.
//!
//! Part numbers may have gaps, the last part may be empty, and stores then interpret `?partNumber=`
//! differently: minikv up to 0.6 as the part number, MinIO as the position. Parts are therefore read
//! by range, and a layout is accepted only if its sizes add up to the object's size.

use std::ops::RangeInclusive;

use futures::stream::{self, StreamExt};
use http::Method;

use super::headers;
use super::parts::MAX_PARTS;
use super::transfer::{ImportedVersion, VersionCopier, at_source, is_transient, length};
use minikv_base::env::task::read_ahead;
use minikv_client::exit::Failure;

const PARALLEL_PROBES: usize = 8;

/// The sizes that are known so far, in order.
struct Layout {
    sizes: Vec<u64>,
    /// The number of parts, from the ETag.
    count: u64,
    /// The number of bytes that no known part covers. `None` if the parts add up to more than the
    /// object's size.
    missing: Option<u64>,
}

impl Layout {
    fn new(count: u64, total: u64) -> Layout {
        Layout {
            sizes: Vec::new(),
            count,
            missing: Some(total),
        }
    }

    fn add(&mut self, size: u64) {
        self.sizes.push(size);
        self.missing = self.missing.and_then(|missing| missing.checked_sub(size));
    }

    fn needs_more(&self) -> bool {
        (self.sizes.len() as u64) < self.count && self.missing.is_some_and(|missing| missing > 0)
    }

    /// Returns all part sizes if the layout is complete. One missing size is taken to be an empty
    /// last part: some stores respond with 416 for an empty part, and only the last part can be
    /// empty.
    fn complete(&self) -> Option<Vec<u64>> {
        let empty = self.count.checked_sub(self.sizes.len() as u64)?;
        let sizes = self.sizes.iter().copied().chain((empty == 1).then_some(0));
        (self.missing == Some(0) && empty <= 1).then(|| sizes.collect())
    }
}

impl VersionCopier<'_> {
    /// Returns the sizes of the object's parts, or `None` if the source does not reveal them.
    pub(crate) async fn part_sizes(
        &self,
        imported: ImportedVersion<'_>,
        count: u64,
        total: u64,
    ) -> Result<Option<Vec<u64>>, Failure> {
        if count == 1 {
            return Ok(Some(vec![total]));
        }
        let mut probed = Layout::new(count, total);
        let has_numbers = self.probe(imported, 1..=count, &mut probed).await?;
        if let Some(sizes) = probed.complete() {
            return Ok(Some(sizes));
        }
        if let Some(sizes) = self
            .listed_sizes(imported, Layout::new(count, total))
            .await?
        {
            return Ok(Some(sizes));
        }
        if has_numbers {
            self.probe(imported, count + 1..=MAX_PARTS, &mut probed)
                .await?;
        }
        Ok(probed.complete())
    }

    /// Sends HEAD for these part numbers until the layout is full. Returns `false` if the source ignores or rejects part numbers.
    async fn probe(
        &self,
        imported: ImportedVersion<'_>,
        numbers: RangeInclusive<u64>,
        layout: &mut Layout,
    ) -> Result<bool, Failure> {
        let head = |number: u64| {
            let call = self.read(Method::HEAD, imported);
            self.source
                .send(call.query("partNumber", &number.to_string()))
        };

        let heads = stream::iter(numbers).map(head);
        read_ahead(heads, PARALLEL_PROBES, async |mut responses| {
            while layout.needs_more()
                && let Some(response) = responses.next().await
            {
                match response {
                    Ok((head, _)) => {
                        match headers::text(&head, "x-amz-mp-parts-count").and(length(&head)) {
                            Some(size) => layout.add(size),
                            None => return Ok(false),
                        }
                    }
                    Err(failure) if failure.code.as_deref() == Some("InvalidRange") => {}
                    Err(failure) if is_transient(&failure) => return Err(at_source(failure)),
                    Err(_) => return Ok(false),
                }
            }
            Ok(true)
        })
        .await
    }

    /// Uses GetObjectAttributes, which not every store supports and not every key may call.
    async fn listed_sizes(
        &self,
        imported: ImportedVersion<'_>,
        mut layout: Layout,
    ) -> Result<Option<Vec<u64>>, Failure> {
        let mut marker = "0".to_owned();
        while layout.needs_more() {
            let call = self.read(Method::GET, imported).query("attributes", "");
            let call = call.header("x-amz-object-attributes", "ObjectParts");
            let page = match self
                .source
                .send_xml(call.header("x-amz-part-number-marker", &marker))
                .await
            {
                Ok(page) => page,
                Err(failure) if is_transient(&failure) => return Err(at_source(failure)),
                Err(_) => return Ok(None),
            };
            let known = layout.sizes.len();
            for part in page.all("ObjectParts").flat_map(|parts| parts.all("Part")) {
                let Ok(size) = part.text_of("Size").parse() else {
                    return Ok(None);
                };
                layout.add(size);
                part.text_of("PartNumber").clone_into(&mut marker);
            }
            if layout.sizes.len() == known {
                break;
            }
        }
        Ok(layout.complete())
    }
}
