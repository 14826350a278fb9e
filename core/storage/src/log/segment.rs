//! Segments: the files of a stream.
//!
//! ```text
//!   meta-0000000007.seg:  | header page, 4096 bytes: the header twice | batch | batch | ... | sealing batch | never written |
//! ```
//! A segment is created ahead of time: its space is allocated and its header fsynced before it gets
//! its final name. Batches are appended until one seals it. After that it never changes, and is
//! deleted as a whole.
//!
//! Always true:
//! * a file with a segment's name has its full length and a durable header (`.new` files are
//!   leftovers from a crash);
//! * a bit flip in a header page is repaired from the page's other half;
//! * a deleted segment stays readable for readers that have it open.
//!
//! Elsewhere: when a segment is created (`keeper`), sealed (`writer`) and deleted (`compaction`).

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use minikv_base::env::disk::{Disk, File, Open};
use rustix::io::Errno;

use super::checksum::crc32c;
use super::error::LogError;
use super::location::Stream;
use super::record::{u32_at, u64_at};

/// Offset of the first batch, after the header page.
pub(super) const FIRST_BATCH: u32 = 4096;
/// Offset of the header's second copy.
const TWIN: usize = 2048;
const HEADER: usize = 48;
const MAGIC: u64 = u64::from_le_bytes(*b"MINIKVLG");
const VERSION: u8 = 1;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct SegmentHeader {
    pub stream: Stream,
    pub number: u32,
    /// Length of the file.
    pub length: u32,
    /// A secret that all segments of a log share; see `Stamp`.
    pub log_id: u64,
}

pub(super) enum HeaderPage {
    Good(SegmentHeader),
    /// One half is damaged.
    Half(SegmentHeader),
    Bad,
    Newer {
        version: u8,
    },
}

impl SegmentHeader {
    fn encode(&self) -> [u8; HEADER] {
        let mut out = [0; HEADER];
        out[0..8].copy_from_slice(&MAGIC.to_le_bytes());
        out[8] = VERSION;
        out[9] = self.stream as u8;
        // 10..12 stay zero.
        out[12..16].copy_from_slice(&self.number.to_le_bytes());
        out[16..20].copy_from_slice(&self.length.to_le_bytes());
        // 20..24 stay zero.
        out[24..32].copy_from_slice(&self.log_id.to_le_bytes());
        // 32..44 stay zero.
        let crc = crc32c(&out[..44]);
        out[44..48].copy_from_slice(&crc.to_le_bytes());
        out
    }

    /// The whole header page.
    pub(super) fn page(&self) -> Bytes {
        let mut page = vec![0; FIRST_BATCH as usize];
        page[..HEADER].copy_from_slice(&self.encode());
        page[TWIN..TWIN + HEADER].copy_from_slice(&self.encode());
        page.into()
    }

    fn decode(bytes: &[u8]) -> Result<SegmentHeader, Option<u8>> {
        if u64_at(bytes, 0) != MAGIC || u32_at(bytes, 44) != crc32c(&bytes[..44]) {
            return Err(None);
        }
        if bytes[8] != VERSION {
            return Err(Some(bytes[8]));
        }
        Ok(SegmentHeader {
            stream: Stream::of(bytes[9]).ok_or(None)?,
            number: u32_at(bytes, 12),
            length: u32_at(bytes, 16),
            log_id: u64_at(bytes, 24),
        })
    }

    pub(super) fn of_page(page: &[u8]) -> HeaderPage {
        let halves = [0, TWIN].map(|at| match page.get(at..at + HEADER) {
            Some(half) => SegmentHeader::decode(half),
            None => Err(None),
        });
        match halves {
            [Ok(first), Ok(second)] if first == second => HeaderPage::Good(first),
            [Err(Some(version)), _] | [_, Err(Some(version))] => HeaderPage::Newer { version },
            [Ok(_), Ok(_)] => HeaderPage::Bad,
            [Ok(half), Err(None)] | [Err(None), Ok(half)] => HeaderPage::Half(half),
            [Err(None), Err(None)] => HeaderPage::Bad,
        }
    }
}

/// An open segment.
pub(super) struct Segment {
    pub stream: Stream,
    pub number: u32,
    pub length: u32,
    pub path: PathBuf,
    pub file: Arc<dyn File>,
}

impl Segment {
    /// The file name.
    pub(super) fn name(stream: Stream, number: u32) -> String {
        format!("{stream}-{number:010}.seg")
    }

    /// Stream and number from a file name. `None`: not a segment.
    pub(super) fn parse(path: &Path) -> Option<(Stream, u32)> {
        let name = path.file_name()?.to_str()?.strip_suffix(".seg")?;
        let (stream, number) = name.split_once('-')?;
        let stream = Stream::ALL.into_iter().find(|s| s.to_string() == stream)?;
        let number = number.parse().ok()?;
        (Segment::name(stream, number) == format!("{name}.seg")).then_some((stream, number))
    }

    /// The temporary path of a segment until it is complete.
    pub(super) fn draft(path: &Path) -> PathBuf {
        path.with_extension("new")
    }

    /// Creates a segment: allocates space, writes the header, then renames it. Each step is durable
    /// before the next.
    pub(super) async fn create(
        disk: &dyn Disk,
        dir: &Path,
        header: SegmentHeader,
    ) -> Result<Segment, CreateError> {
        // A segment of this name may be in use: never replace it.
        match disk.open(
            &dir.join(Segment::name(header.stream, header.number)),
            Open::Read,
        ) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(CreateError::Failed(error)),
            Ok(_) => return Err(CreateError::Failed(io::ErrorKind::AlreadyExists.into())),
        }
        Segment::create_or_replace(disk, dir, header).await
    }

    /// Like `create`, but replaces a segment with the same name. Only for spares that no writer can
    /// access.
    pub(super) async fn create_or_replace(
        disk: &dyn Disk,
        dir: &Path,
        header: SegmentHeader,
    ) -> Result<Segment, CreateError> {
        Segment::write_new(disk, dir, header, None).await
    }

    /// Recreates this segment's file, which was deleted or truncated, from the first `used` bytes
    /// of the open descriptor.
    pub(super) async fn copy(
        &self,
        disk: &dyn Disk,
        dir: &Path,
        log_id: u64,
        used: u32,
    ) -> Result<Segment, CreateError> {
        Segment::write_new(disk, dir, self.header(log_id), Some((&*self.file, used))).await
    }

    pub(super) fn header(&self, log_id: u64) -> SegmentHeader {
        SegmentHeader {
            stream: self.stream,
            number: self.number,
            length: self.length,
            log_id,
        }
    }

    async fn write_new(
        disk: &dyn Disk,
        dir: &Path,
        header: SegmentHeader,
        contents: Option<(&dyn File, u32)>,
    ) -> Result<Segment, CreateError> {
        let path = dir.join(Segment::name(header.stream, header.number));
        let new = Segment::draft(&path);
        let written = async {
            let file = disk.open(&new, Open::CreateNew)?;
            file.expect_random_reads();
            file.allocate(u64::from(header.length))?;
            file.write_at(&[header.page()], 0).await?;
            if let Some((from, used)) = contents {
                copy_range(from, &*file, FIRST_BATCH..used).await?;
            }
            Ok(file)
        };
        let file = match written.await {
            Ok(file) => file,
            Err(error) => {
                // Free the space, or a full disk stays full. If this fails too, the next startup
                // removes the file.
                let _ = disk.remove(&new);
                return Err(if is_full(&error) {
                    CreateError::Full(error)
                } else {
                    CreateError::Failed(error)
                });
            }
        };
        // From here on, "disk full" is an ordinary failure: the file's state is unknown after a
        // failed fsync.
        file.sync_data().await.map_err(CreateError::Failed)?;
        disk.rename(&new, &path).map_err(CreateError::Failed)?;
        disk.sync_dir(dir).await.map_err(CreateError::Failed)?;
        Ok(Segment {
            stream: header.stream,
            number: header.number,
            length: header.length,
            path,
            file,
        })
    }
}

/// Writes a range of one file to the same range of another, or of the same one.
pub(super) async fn copy_range(
    from: &dyn File,
    to: &dyn File,
    range: Range<u32>,
) -> io::Result<()> {
    const PIECE: usize = 1 << 20;
    for at in range.clone().step_by(PIECE) {
        let mut piece = vec![0; PIECE.min((range.end - at) as usize)];
        if from.read_at(&mut piece, u64::from(at))? < piece.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        to.write_at(&[piece.into()], u64::from(at)).await?;
    }
    Ok(())
}

/// The length of the segment that starts with this page, if its header is readable.
pub(crate) fn segment_length(page: &[u8]) -> Option<u64> {
    match SegmentHeader::of_page(page.get(..FIRST_BATCH as usize)?) {
        HeaderPage::Good(header) | HeaderPage::Half(header) => Some(header.length.into()),
        HeaderPage::Newer { .. } | HeaderPage::Bad => None,
    }
}

#[derive(Debug)]
pub(super) enum CreateError {
    /// The disk is full. The caller can retry later.
    Full(io::Error),
    Failed(io::Error),
}

impl CreateError {
    pub(super) fn into_cause(self) -> io::Error {
        let (CreateError::Full(cause) | CreateError::Failed(cause)) = self;
        cause
    }
}

pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Whether the process or the system has run out of file descriptors or memory.
pub(super) fn is_out_of_resources(error: &io::Error) -> bool {
    let errno = Errno::from_io_error(error);
    matches!(errno, Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM))
}

/// The usable length of a segment file: `file_length`, rounded down to a multiple of 4096.
pub(super) fn usable_length(file_length: u64) -> u32 {
    u32::try_from(file_length).unwrap_or(u32::MAX) / 4096 * 4096
}

/// Converts a disk error into a `LogError` that names the file.
pub(super) fn io_error(step: &str, path: &Path, cause: io::Error) -> LogError {
    LogError::io(format!("{step} {}", path.display()), cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER_OF_SEVEN: SegmentHeader = SegmentHeader {
        stream: Stream::Blob,
        number: 7,
        length: 1 << 20,
        log_id: 0xFEED,
    };

    #[test]
    fn any_bit_flip_in_a_header_page_is_harmless() {
        let good = HEADER_OF_SEVEN.page();
        assert!(matches!(
            SegmentHeader::of_page(&good),
            HeaderPage::Good(HEADER_OF_SEVEN)
        ));
        for bit in 0..good.len() * 8 {
            let mut bad = good.to_vec();
            bad[bit / 8] ^= 1 << (bit % 8);
            let (HeaderPage::Good(found) | HeaderPage::Half(found)) = SegmentHeader::of_page(&bad)
            else {
                panic!("bit {bit} made the page unreadable")
            };
            assert_eq!(found, HEADER_OF_SEVEN);
        }
        assert!(matches!(
            SegmentHeader::of_page(&[0; 4096]),
            HeaderPage::Bad
        ));
        assert!(matches!(SegmentHeader::of_page(&[0; 7]), HeaderPage::Bad));
    }

    #[test]
    fn only_segments_have_segment_names() {
        let name = Segment::name(Stream::Meta, 12);
        assert_eq!(name, "meta-0000000012.seg");
        assert_eq!(Segment::parse(Path::new(&name)), Some((Stream::Meta, 12)));
        for other in [
            "meta-12.seg",
            "meta-0000000012.new",
            "log-0000000012.seg",
            "ballast",
            "meta-x.seg",
        ] {
            assert_eq!(Segment::parse(Path::new(other)), None, "{other}");
        }
    }
}
