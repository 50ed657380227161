//! Browsing: the occupied rosters with a prefix, each with its count and its info.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::mpsc::TryRecvError;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use headcount_cluster::platform::executor;
use headcount_presence::api::track::ListingChanges;
use headcount_presence::internal::TopicListing;
use headcount_presence::{CountUpdates, PresencePage, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::results::{Decoding, text};
use crate::roster::Roster;

/// The rosters whose names begin with a prefix and that have a session, from `AnyNode::rosters`. `I` is the
/// type of their [info](Roster::set_info). It is cheap to create and to clone.
///
/// Reads are as current as those of a [`Roster`], and fail as they do. On Redis, `get` takes a round trip. The
/// others load all of these rosters' listings, and this process then keeps its copy up to date while it has a
/// stream, and for 30 s after a read. So use few prefixes there, and end them with a colon.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let node = headcount::Node::builder("game-1").listen("127.0.0.1:0").start().await?;
/// let party = node.roster::<()>("party:7");
/// let alice = party.track("alice", &()).await?;
/// party.set_info(&"ranked").await?;
///
/// let mut parties = node.rosters::<String>("party:").watch().await?;
/// let listing = &parties.recv().await.expect("the node runs").rosters["party:7"];
/// assert_eq!((listing.count, listing.info.as_deref()), (1, Some("ranked")));
///
/// drop(alice);
/// assert_eq!(parties.recv().await.expect("the node runs").gone, ["party:7"]);
/// # node.leave().await;
/// # Ok(())
/// # }
/// ```
pub struct Rosters<I>(Roster<I>);

/// An occupied roster. In JSON: `{"count":2,"info":{"mode":"ranked"}}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Listing<I> {
    /// The number of its players, which includes those who are away.
    pub count: usize,
    /// `None` if it has none, or if the stored value is not the JSON of an `I`.
    pub info: Option<I>,
}

/// Some of the rosters with a prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ListingPage<I> {
    /// The rosters of this page, by their whole names.
    pub rosters: BTreeMap<String, Listing<I>>,
    /// The cursor for the next page. `None` on the last page.
    pub next: Option<String>,
}

/// The changes since a stream's previous update. It can be sent to a browser as it is.
///
/// To keep a list, clear it if `snapshot` is set, then insert `rosters`, and remove `gone`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ListingUpdate<I> {
    /// Whether this is a stream's first update, which lists all rosters.
    pub snapshot: bool,
    /// The rosters that are new, or whose count or info has changed.
    pub rosters: BTreeMap<String, Listing<I>>,
    /// The names in `rosters` that were not there before.
    pub arrived: Vec<String>,
    /// The rosters that have no session any more.
    pub gone: Vec<String>,
    /// The number of rosters in the list after this update.
    pub count: usize,
}

/// The rosters with a prefix: a stream of [`ListingUpdate`]s, which behaves like a roster's
/// [`Updates`](crate::Updates).
pub struct ListingUpdates<I> {
    counts: CountUpdates,
    decoding: Decoding<I>,
    /// That of the previous update.
    count: usize,
}

impl<I> Rosters<I> {
    /// Those whose names begin with the name of this one.
    #[doc(hidden)] // for the node
    pub fn with_prefix_of(roster: Roster<I>) -> Self {
        Self(roster)
    }
}

#[allow(clippy::missing_errors_doc)] // those of a roster
impl<I: DeserializeOwned> Rosters<I> {
    /// One roster, by its whole name. `None` if it has no session, or another prefix.
    pub async fn get(&self, name: impl AsRef<str>) -> Result<Option<Listing<I>>> {
        let name = name.as_ref();
        if !name.starts_with(self.0.name()) {
            return Ok(None);
        }
        let (backend, roster) = (self.0.backend.clone(), name.to_owned());
        let listing = (self
            .0
            .open_stream(async move { backend.listing(&roster).await }))
        .await?;
        let count = listing.as_ref().map(|it| it.players);
        (self.0.decoding).record_read("rosters.get", [name.as_bytes()], &count);
        Ok(listing.map(|it| self.0.decoding.listing(&it)))
    }

    /// All of them, by their whole names. If they are many, prefer [`page`](Self::page).
    pub async fn list(&self) -> Result<BTreeMap<String, Listing<I>>> {
        let listings = self.read(None, usize::MAX).await?;
        (self.0.decoding).record_read("rosters.list", [], &listings.len());
        Ok(self.decode(&listings))
    }

    /// Up to `size` rosters, in the byte order of their names. `after` is `None` for the first page, and then
    /// the previous page's [`next`](ListingPage::next).
    ///
    /// # Errors
    /// [`Error::InvalidPageSize`](headcount_presence::Error::InvalidPageSize) unless `size` is 1 to 10,000.
    pub async fn page(&self, after: Option<&str>, size: usize) -> Result<ListingPage<I>> {
        PresencePage::check_size(size)?;
        let mut cursor = after.map(|it| Bytes::copy_from_slice(it.as_bytes()));
        let mut listings = Vec::new();
        // One more than the page tells whether it is the last.
        while listings.len() <= size {
            let found = self.read(cursor, size + 1).await?;
            let is_last = found.len() <= size;
            cursor = found.last().map(|it| it.0.clone());
            listings.extend(found.into_iter().filter(|it| is_roster(&it.0)));
            if is_last {
                break;
            }
        }
        let next = (listings.len() > size).then(|| text(&listings[size - 1].0));
        listings.truncate(size);
        (self.0.decoding).record_read("rosters.page", after.map(str::as_bytes), &listings.len());
        let rosters = self.decode(&listings);
        Ok(ListingPage { rosters, next })
    }

    /// Streams them: first those that are there, and then each change. An update has only the rosters that have
    /// changed. A node's streams of one prefix share their work, and count as one of `max_watches`.
    pub async fn watch(&self) -> Result<ListingUpdates<I>> {
        let (backend, prefix) = (self.0.backend.clone(), self.0.name().to_owned());
        let opening = async move { backend.watch_listings(&prefix).await };
        let counts = self.0.open_stream(opening).await?;
        let decoding = self.0.decoding.clone();
        decoding.record_read("rosters.watch", [], &());
        Ok(ListingUpdates {
            counts,
            decoding,
            count: 0,
        })
    }

    async fn read(&self, after: Option<Bytes>, size: usize) -> Result<Vec<(Bytes, TopicListing)>> {
        let (backend, prefix) = (self.0.backend.clone(), self.0.name().to_owned());
        let reading = async move { backend.listings(&prefix, after.as_deref(), size).await };
        self.0.open_stream(reading).await
    }

    fn decode(&self, listings: &[(Bytes, TopicListing)]) -> BTreeMap<String, Listing<I>> {
        let rosters = listings.iter().filter(|it| is_roster(&it.0));
        (rosters.map(|(name, it)| (text(name), self.0.decoding.listing(it)))).collect()
    }
}

/// Another interface can track a topic whose name is not text, and which no roster could open.
fn is_roster(topic: &[u8]) -> bool {
    str::from_utf8(topic).is_ok()
}

impl<I: DeserializeOwned> Decoding<I> {
    fn listing(&self, listing: &TopicListing) -> Listing<I> {
        Listing {
            count: listing.players,
            info: (listing.info.as_ref()).and_then(|it| self.codec.decode(&self.name, it)),
        }
    }
}

impl<I: DeserializeOwned> ListingUpdates<I> {
    /// Receives the next update, or `None` once the node has stopped. Cancel safe: dropping the future loses
    /// no update.
    pub async fn recv(&mut self) -> Option<ListingUpdate<I>> {
        self.next().await
    }

    /// Like [`recv`](Self::recv), but never waits.
    ///
    /// # Errors
    /// `Empty` if nothing has changed, and `Disconnected` once the stream has ended.
    pub fn try_recv(&mut self) -> Result<ListingUpdate<I>, TryRecvError> {
        executor::try_recv(self)
    }

    fn update(&mut self, changes: &ListingChanges) -> ListingUpdate<I> {
        let mut update = ListingUpdate {
            snapshot: changes.is_snapshot,
            rosters: BTreeMap::new(),
            arrived: Vec::new(),
            gone: Vec::new(),
            count: self.count,
        };
        for (name, old, new) in &changes.topics {
            let Some(new) = new else {
                update.gone.push(text(name));
                continue;
            };
            update.arrived.extend(old.is_none().then(|| text(name)));
            update
                .rosters
                .insert(text(name), self.decoding.listing(new));
        }
        update.count = update.count + update.arrived.len() - update.gone.len();
        self.count = update.count;
        update
    }
}

impl<I: DeserializeOwned> Stream for ListingUpdates<I> {
    type Item = ListingUpdate<I>;

    fn poll_next(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<ListingUpdate<I>>> {
        let stream = self.get_mut();
        while let Some(mut changes) = ready!(stream.counts.poll_listings(context)) {
            // A player's further session changes no listing.
            let shown = |it: &Option<TopicListing>| it.clone().map(|it| (it.players, it.info));
            (changes.topics).retain(|(name, old, new)| is_roster(name) && shown(old) != shown(new));
            if changes.is_snapshot || !changes.topics.is_empty() {
                stream.decoding.record_listings(&changes);
                return Poll::Ready(Some(stream.update(&changes)));
            }
        }
        Poll::Ready(None)
    }
}

impl<I> Clone for Rosters<I> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<I> fmt::Debug for Rosters<I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Rosters").field(&self.0.name()).finish()
    }
}

impl<I> fmt::Debug for ListingUpdates<I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ListingUpdates")
            .field(&self.decoding.name)
            .finish()
    }
}
