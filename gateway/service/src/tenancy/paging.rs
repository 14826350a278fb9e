//! How clients page through the admin API's lists, and the limit of lists that cannot have pages.
//!
//! Paging uses headers, because older servers ignore those, but reject unknown query parameters.
//!
//! Always true:
//! * a response without `NEXT_PAGE` is the whole list;
//! * a token is not secret, so it names only rows that its caller may see. It grants nothing.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use minikv_base::env::{memory, task};
use minikv_cluster::kv::{DirectoryPage, EngineError, IdentityView, Kv, KvError, ListWindow};

/// The request header: `FIRST` or a token.
pub const PAGE: &str = "x-minikv-page";
/// The response header: a token or `END`.
pub const NEXT_PAGE: &str = "x-minikv-next-page";
pub const FIRST: &str = "first";
pub const END: &str = "end";

/// The value of `NEXT_PAGE`.
pub fn token(next: Option<&[u8]>) -> String {
    next.map_or(END.to_owned(), |next| {
        format!("p{}", URL_SAFE_NO_PAD.encode(next))
    })
}

/// Parses the value of `PAGE`.
pub fn window(token: &[u8]) -> Option<ListWindow> {
    if token == FIRST.as_bytes() {
        return Some(ListWindow::FIRST);
    }
    let from = URL_SAFE_NO_PAD.decode(token.strip_prefix(b"p")?).ok()?;
    Some(ListWindow::FIRST.at(from))
}

/// The first position after this name.
pub(crate) fn after(name: &str) -> Bytes {
    format!("{name}\0").into()
}

/// The size of the largest list that is built in one piece. That takes several times as much memory.
pub fn max_whole_bytes() -> usize {
    (memory::budget() / 16) as usize
}

/// The error message for a list beyond `max_whole_bytes`.
pub fn too_large(instead: &str) -> String {
    format!(
        "the result is too large for one response with this server's memory; {instead}, or add memory (limits.memory-mib)"
    )
}

/// Reads a table one window at a time. In between, other tasks run, and an abandoned request ends.
pub(crate) struct TableReader<'a> {
    kv: &'a Kv,
    window: Option<ListWindow>,
    windows_left: usize,
}

impl<'a> TableReader<'a> {
    /// For a page of a list. Fails if the table is too long for that.
    pub fn new(kv: &'a Kv, window: ListWindow) -> TableReader<'a> {
        TableReader {
            kv,
            window: Some(window),
            windows_left: ListWindow::MAX_SCANNED_ROWS / ListWindow::FIRST.rows,
        }
    }

    /// For background jobs.
    pub fn unlimited(kv: &'a Kv) -> TableReader<'a> {
        TableReader {
            windows_left: usize::MAX,
            ..TableReader::new(kv, ListWindow::FIRST)
        }
    }

    pub fn is_done(&self) -> bool {
        self.window.is_none()
    }

    pub async fn read<T>(
        &mut self,
        look: impl Fn(&IdentityView<'_>, &ListWindow) -> Result<DirectoryPage<T>, EngineError>,
    ) -> Result<Option<Vec<T>>, KvError> {
        let Some(window) = self.window.take() else {
            return Ok(None);
        };
        self.windows_left = self
            .windows_left
            .checked_sub(1)
            .ok_or_else(ListWindow::scan_too_long)?;
        let page = self.kv.identities(|view| look(view, &window)).await?;
        if let Some(next) = page.next {
            self.window = Some(window.at(next));
            task::yield_now().await;
        }
        Ok(Some(page.items))
    }
}
