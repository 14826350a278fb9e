//! The pages of the feed that a queue is delivering. While a slow change holds back the position,
//! the queue reads later pages. Pure.
//!
//! Always true:
//! * the position passes a page only once that page and all earlier ones are delivered;
//! * memory grows only with the undelivered changes.

use std::collections::VecDeque;

use minikv_cluster::kv::{ChangesPage, FeedToken, KeyChange};

pub(super) struct Window {
    /// The end of each page, and how many of its changes are undelivered.
    pages: VecDeque<(FeedToken, usize)>,
    /// The end of the last page.
    pub end: FeedToken,
    /// Whether the feed may have more changes after it.
    pub has_more: bool,
}

impl Window {
    /// `page` holds only the changes that the receiver wants.
    pub fn new(page: &ChangesPage) -> Window {
        Window {
            pages: [(page.next.clone(), page.changes.len())].into(),
            end: page.next.clone(),
            has_more: page.more,
        }
    }

    /// Adds the page that starts at `end`.
    pub fn add(&mut self, page: &ChangesPage) {
        (self.end, self.has_more) = (page.next.clone(), page.more);
        self.pages
            .push_back((page.next.clone(), page.changes.len()));
        self.merge(self.pages.len() - 1);
    }

    pub fn undelivered(&self) -> usize {
        self.pages.iter().map(|(_, count)| count).sum()
    }

    /// Counts a change as delivered. Returns the new position, if it has moved.
    pub fn finish(&mut self, change: &KeyChange) -> Option<FeedToken> {
        let index = (self.pages.iter()).position(|(end, _)| !end.is_before(change))?;
        self.pages[index].1 -= 1;
        self.merge(index);
        let first = self.pages.pop_front_if(|(_, count)| *count == 0);
        first.map(|(end, _)| end)
    }

    /// Makes a page that is delivered part of the one before it.
    fn merge(&mut self, index: usize) {
        if index > 0
            && self.pages[index].1 == 0
            && let Some((end, _)) = self.pages.remove(index)
        {
            self.pages[index - 1].0 = end;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outbound::attempt::tests::changes;

    #[test]
    fn position_waits_for_the_oldest_page_and_then_passes_all_delivered_ones() {
        let all = changes("abcd");
        let pages = Vec::from_iter(all.iter().map(|change| {
            let mut next = FeedToken::default();
            next.pass(change);
            ChangesPage {
                changes: vec![change.clone()],
                next,
                more: true,
            }
        }));
        let mut window = Window::new(&pages[0]);
        pages[1..].iter().for_each(|page| window.add(page));
        assert_eq!([1, 3].map(|at| window.finish(&all[at])), [None, None]);
        assert_eq!((window.undelivered(), window.pages.len()), (2, 2));
        assert_eq!(window.finish(&all[0]).as_ref(), Some(&pages[1].next));
        assert_eq!(window.finish(&all[2]).as_ref(), Some(&pages[3].next));
    }
}
