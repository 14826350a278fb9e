//! Reads the listings of the source and of the destination side by side.
//!
//! Always true: every key of either listing is handled, and never twice at the same time.
//!
//! Elsewhere: keys that the source's listing omits (`cross_check`).

use std::collections::VecDeque;

use futures::future::{FutureExt, LocalBoxFuture, try_join};
use futures::stream::{self, Stream, StreamExt, TryStreamExt};
use minikv_base::env::task::yield_now;
use tokio::sync::mpsc;

use super::cross_check::CheckedListing;
use super::key_iterator::KeyIterator;
use super::keys::OneBucket;
use super::listing::{Key, Version, VersionLookup};
use super::product::Product;
use super::transfer::at_source;
use minikv_client::exit::Failure;

pub enum Entry {
    /// A key of the source, and its versions at the destination. Either side may have none.
    Listed(Key, Vec<Version>),
    /// A key that only the source's object listing has, and its entry there.
    Missed(String, Version),
}

pub type Handler<'a> = &'a dyn Fn(Entry) -> LocalBoxFuture<'a, Result<(), Failure>>;

struct Destination<'a> {
    keys: Option<KeyIterator<'a>>,
    /// The next key of `keys`.
    ahead: Option<Key>,
    /// The greatest key of the source so far.
    reached: String,
    /// For keys that the source lists out of order.
    lookup: Option<VersionLookup<'a>>,
}

impl Destination<'_> {
    async fn next_if(&mut self, is_due: impl Fn(&str) -> bool) -> Result<Option<Key>, Failure> {
        if let (None, Some(keys)) = (&self.ahead, &mut self.keys) {
            self.ahead = keys.next().await?;
        }
        Ok(self.ahead.take_if(|key| is_due(&key.name)))
    }

    /// The next key that only the destination has, if it precedes `end`.
    async fn next_extra(&mut self, end: Option<&str>) -> Result<Option<Entry>, Failure> {
        let extra = self
            .next_if(|name| end.is_none_or(|end| name < end))
            .await?;
        Ok(extra.map(|Key { name, versions }| {
            let absent = Key {
                name,
                versions: Vec::new(),
            };
            Entry::Listed(absent, versions)
        }))
    }

    async fn versions(&mut self, key: &str) -> Result<Vec<Version>, Failure> {
        if let Some(lookup) = self.lookup.as_mut().filter(|_| *key <= *self.reached) {
            return lookup.versions(key).await;
        }
        key.clone_into(&mut self.reached);
        let found = self.next_if(|name| name == key).await?;
        Ok(found.unwrap_or_default().versions)
    }
}

/// Comparing a page awaits nothing. Without these pauses, the request for the next page would be
/// sent only afterward, and the source would be idle meanwhile.
fn yielding(page: VecDeque<Key>) -> impl Stream<Item = Result<Key, Failure>> {
    stream::iter(page).enumerate().then(async |(at, key)| {
        if at % 16 == 0 {
            yield_now().await;
        }
        Ok(key)
    })
}

impl OneBucket<'_> {
    /// Handles many keys at a time. Returns the reasons why the source's listing may be incomplete.
    pub async fn for_each_key(&self, handle: Handler<'_>) -> Result<Vec<Failure>, Failure> {
        let parallel = usize::from(self.args.parallel);
        let here = self.exists.then(|| self.here.clone());
        let mut ours = Destination {
            keys: here.clone().map(|here| here.keys()),
            lookup: here.map(VersionLookup::new),
            ahead: None,
            reached: String::new(),
        };
        let mut listed = CheckedListing::new(self.source.clone(), self.product == Product::Minio);
        while !listed.is_done() {
            // The source lists while the keys are handled, until it ends or pauses.
            let (sender, mut pages) = mpsc::channel::<Result<VecDeque<Key>, Failure>>(1);
            let theirs = stream::poll_fn(move |context| pages.poll_recv(context))
                .map_ok(|page| Box::pin(yielding(page)))
                .try_flatten();
            let start = (theirs, &mut ours, None::<Key>);
            let both = stream::try_unfold(start, |(mut theirs, ours, mut key)| async move {
                if key.is_none() {
                    key = theirs.try_next().await.map_err(at_source)?;
                }
                let Some(key) = key else { return Ok(None) };
                if let Some(extra) = ours.next_extra(Some(&key.name)).await? {
                    return Ok(Some((extra, (theirs, ours, Some(key)))));
                }
                let here = ours.versions(&key.name).await?;
                Ok::<_, Failure>(Some((Entry::Listed(key, here), (theirs, ours, None))))
            });
            let handled = both.try_for_each_concurrent(parallel, handle);
            try_join(listed.read_ahead(sender).map(Ok), handled).await?;
            stream::iter(listed.take_missed())
                .map(|(name, current)| Ok(Entry::Missed(name, current)))
                .try_for_each_concurrent(parallel, handle)
                .await?;
        }
        let rest = stream::try_unfold(&mut ours, |ours| async move {
            let extra = ours.next_extra(None).await?;
            Ok::<_, Failure>(extra.map(|extra| (extra, ours)))
        });
        rest.try_for_each_concurrent(parallel, handle).await?;
        Ok(listed.into_doubts())
    }
}
