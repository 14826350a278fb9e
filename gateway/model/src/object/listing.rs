//! Page sizes and name encoding, shared by all LIST calls.
//!
//! Always true: a page has at most 1000 entries. A page of size 0 is empty and not truncated.

use std::borrow::Cow;

use percent_encoding::AsciiSet;

use super::percent::{COMPONENT, form_encode};

/// S3 encodes everything in a name except letters, digits and `-_.*/`.
const URL_NAME: &AsciiSet = &COMPONENT.add(b'~').remove(b'*').remove(b'/');

/// S3's largest page.
pub const MAX_PAGE: u32 = 1_000;

/// The page size of a listing. S3 caps it at 1000 and rejects negative values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PageSize {
    /// The size reported in the response.
    pub asked: u32,
    /// The number of entries to list.
    pub lines: u32,
}

impl PageSize {
    /// Takes the value of `max-keys`, `max-parts` or `max-uploads`. Returns `None` if it is
    /// negative.
    pub fn new(asked: Option<i32>) -> Option<PageSize> {
        let asked = u32::try_from(asked.unwrap_or(MAX_PAGE as i32)).ok()?;
        Some(PageSize {
            asked: asked.min(MAX_PAGE),
            lines: asked.min(MAX_PAGE),
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Naming {
    #[default]
    Plain,
    /// `encoding-type=url`, for names with characters that XML does not allow.
    Url,
}

impl Naming {
    pub fn write(self, name: &str) -> Cow<'_, str> {
        match self {
            Naming::Plain => Cow::Borrowed(name),
            Naming::Url => Cow::Owned(form_encode(name, URL_NAME)),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// Ceph's CVE-2018-16846 was caused by an unbounded page size.
    #[test]
    fn page_size_is_always_bounded() {
        assert_eq!(PageSize::new(None).unwrap().lines, 1_000);
        assert_eq!(PageSize::new(Some(0)).unwrap().lines, 0);
        assert_eq!(PageSize::new(Some(1_001)).unwrap().lines, 1_000);
        assert_eq!(PageSize::new(Some(i32::MAX)).unwrap().lines, 1_000);
        assert_eq!(PageSize::new(Some(-1)), None);
    }

    #[test]
    fn names_are_encoded_so_that_every_client_reads_them_back() {
        assert_eq!(
            Naming::Url.write("a b/c+d%ä\0~"),
            "a+b/c%2Bd%25%C3%A4%00%7E"
        );
        assert_eq!(Naming::Plain.write("a b"), "a b");
    }
}
