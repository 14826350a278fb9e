//! Merges the pages of several groups into one page of a bucket.
//!
//! Each group lists its own shards. Together they must cover each of the 256 shards exactly once.
//!
//! Always true:
//! * Nothing past the end of a group's page is listed, unless that was the group's last page. The
//!   group's next page could hold items that sort earlier.
//! * A prefix that several groups roll up is listed once.
//! * A truncated page is followed by an item, except as described at `MAX_ROUNDS_WHEN_FULL` and
//!   `PageLimits`.

use std::collections::VecDeque;

use minikv_base::ids::VShard;
use minikv_base::types::{ListItem, ListPage, ListPoint};

use super::list::MAX_ROWS_PER_PAGE;
use super::list_page::point_after;

/// How many times the groups are queried to check whether an item follows a full page. Each query
/// reads a bounded number of rows, so if very many delete markers follow, the page is reported as
/// truncated even though no further item was found.
const MAX_ROUNDS_WHEN_FULL: u32 = 8;

/// What ends a page before it has the requested number of items.
#[derive(Clone, Copy, Debug)]
pub struct PageLimits {
    /// Of keys, metadata and tags.
    pub bytes: usize,
    /// Rows that are not listed, such as delete markers. A page that ends for this reason may be empty.
    pub skipped_rows: u64,
}

impl PageLimits {
    pub const NONE: PageLimits = PageLimits {
        bytes: usize::MAX,
        skipped_rows: u64::MAX,
    };
    /// A thousand of the longest keys fit. Some clients mistake an empty page for the last one, so those
    /// must be rare.
    pub const CLIENT: PageLimits = PageLimits {
        bytes: 2 << 20,
        skipped_rows: 1_000_000,
    };
}

pub struct Merge {
    /// What remains of the limits.
    left: PageLimits,
    max: usize,
    versions: bool,
    groups: Vec<GroupPages>,
    items: Vec<ListItem>,
    rounds_when_full: u32,
}

struct GroupPages {
    items: VecDeque<ListItem>,
    /// Where the group's next page begins. `None` after its last page.
    resume: Option<ListPoint>,
}

pub enum MergeStep {
    /// Request more from these groups (numbered from 0), starting at these points, and pass the
    /// pages to `feed`.
    Ask(Vec<(usize, ListPoint)>),
    Page(ListPage),
}

impl Merge {
    /// Starts a page of at most `max` items from `groups` groups, beginning at `from`.
    pub fn new(groups: usize, from: ListPoint, max: usize, versions: bool) -> Merge {
        let begin = |_| GroupPages {
            items: VecDeque::new(),
            resume: Some(from.clone()),
        };
        Merge {
            left: PageLimits::NONE,
            max: max.max(1),
            versions,
            groups: (0..groups).map(begin).collect(),
            items: Vec::new(),
            rounds_when_full: 0,
        }
    }

    pub fn within(self, left: PageLimits) -> Merge {
        Merge { left, ..self }
    }

    /// Items on the page so far.
    pub fn item_count(&self) -> usize {
        self.items.len()
    }

    /// Takes in a group's next page.
    pub fn feed(&mut self, group: usize, page: ListPage) {
        let pages = &mut self.groups[group];
        pages.items.extend(page.items);
        pages.resume = if page.truncated { page.resume } else { None };
        if pages.resume.as_ref().is_some_and(|at| at.after_hidden) {
            self.left.skipped_rows = self
                .left
                .skipped_rows
                .saturating_sub(MAX_ROWS_PER_PAGE.into());
        }
    }

    /// Merges as far as the pages allow.
    pub fn step(&mut self) -> MergeStep {
        loop {
            self.drop_listed_prefix();
            let (smallest, asks) = self.next_sources();
            let is_full = self.items.len() == self.max || self.left.bytes == 0;
            if is_full && smallest.is_some() {
                return MergeStep::Page(self.page(true));
            }
            if !asks.is_empty() {
                if self.left.skipped_rows == 0 {
                    let mut page = self.page(true);
                    // Only an empty page resumes at a hidden key, which may be within a listed prefix.
                    let passed = asks.into_iter().map(|(_, point)| point);
                    page.resume = page.resume.or(passed.min_by(|a, b| a.after.cmp(&b.after)));
                    return MergeStep::Page(page);
                }
                if is_full {
                    if self.rounds_when_full == MAX_ROUNDS_WHEN_FULL {
                        return MergeStep::Page(self.page(true));
                    }
                    self.rounds_when_full += 1;
                }
                return MergeStep::Ask(asks);
            }
            let Some(at) = smallest else {
                return MergeStep::Page(self.page(false));
            };
            if let Some(item) = self.groups[at].items.pop_front() {
                self.left.bytes = self.left.bytes.saturating_sub(item_bytes(&item));
                self.items.push(item);
            }
        }
    }

    /// The group with the smallest item, and the groups whose next page may have a smaller one.
    fn next_sources(&self) -> (Option<usize>, Vec<(usize, ListPoint)>) {
        let (mut smallest, mut asks) = (None, Vec::new());
        for (at, group) in self.groups.iter().enumerate() {
            match (group.items.front().map(place_of), &group.resume) {
                (Some(key), _) if smallest.is_none_or(|(least, _)| key < least) => {
                    smallest = Some((key, at));
                }
                (None, Some(resume)) => asks.push((at, resume.clone())),
                _ => {}
            }
        }
        asks.retain(|(_, resume)| smallest.is_none_or(|(key, _)| *resume.after < *key));
        (smallest.map(|(_, at)| at), asks)
    }

    /// Drops duplicates of the prefix that was listed last, because several groups may roll up the
    /// same prefix.
    fn drop_listed_prefix(&mut self) {
        let Some(last @ ListItem::Prefix(_)) = self.items.last() else {
            return;
        };
        for group in &mut self.groups {
            group.items.pop_front_if(|item| is_same_prefix(last, item));
        }
    }

    fn page(&mut self, truncated: bool) -> ListPage {
        let items = std::mem::take(&mut self.items);
        let resume = items
            .last()
            .filter(|_| truncated)
            .map(|last| point_after(last, self.versions));
        ListPage {
            items,
            truncated,
            resume,
        }
    }
}

fn item_bytes(item: &ListItem) -> usize {
    match item {
        ListItem::Version(one) => one.key.len() + one.new.meta.len() + one.new.tags.len(),
        ListItem::Prefix(prefix) => prefix.len(),
    }
}

fn place_of(item: &ListItem) -> &[u8] {
    match item {
        ListItem::Version(version) => &version.key,
        ListItem::Prefix(prefix) => prefix,
    }
}

fn is_same_prefix(a: &ListItem, b: &ListItem) -> bool {
    matches!((a, b), (ListItem::Prefix(a), ListItem::Prefix(b)) if a == b)
}

/// Whether each shard is owned by exactly one of the groups. If not, the map is changing and the
/// page must be read again.
pub fn covers_all(vshards_of_groups: &[Vec<VShard>]) -> bool {
    let mut all: Vec<VShard> = vshards_of_groups.iter().flatten().copied().collect();
    all.sort_unstable();
    all.len() == VShard::COUNT
        && all
            .iter()
            .enumerate()
            .all(|(at, vshard)| usize::from(vshard.0) == at)
}
