//! Cache tests against a fake data source.

use super::*;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::watch;
use tribune_types::Index;

/// A stand-in for the servers.
struct Source {
    result: watch::Sender<Result<(Index, &'static str)>>,
    fetches: AtomicUsize,
}

type Text = &'static str;

impl Source {
    fn new(index: Index, text: Text) -> Arc<Source> {
        Arc::new(Source { result: watch::Sender::new(Ok((index, text))), fetches: AtomicUsize::new(0) })
    }

    fn set(&self, index: Index, text: Text) {
        let _ = self.result.send_replace(Ok((index, text)));
    }

    fn fail(&self) {
        let _ = self.result.send_replace(Err(Error::new("away")));
    }

    fn fetches(&self) -> usize {
        self.fetches.load(Ordering::SeqCst)
    }

    fn fetch(self: &Arc<Self>) -> Fetch {
        let source = self.clone();
        Box::new(move |last_index| {
            let source = source.clone();
            Box::pin(async move {
                source.fetches.fetch_add(1, Ordering::SeqCst);
                let mut results = source.result.subscribe();
                let update = results.wait_for(|result| {
                    result.as_ref().map_or(true, |(index, _)| last_index == 0 || *index > last_index)
                });
                let (index, text) = tokio::time::timeout(REFRESH_WAIT.to_std(), update).await.map_or_else(
                    |_| source.result.borrow().clone(),
                    |update| update.expect("source is alive").clone(),
                )?;
                let meta = QueryMeta { index, ..QueryMeta::default() };
                Ok(ReadResponse { meta, body: Body::typed(text), not_found: false })
            })
        })
    }
}

fn cache() -> Cache {
    Cache::new(f64::INFINITY, 2)
}

async fn get(
    cache: &Cache,
    source: &Arc<Source>,
    background_refresh: bool,
    options: CacheOptions,
) -> Result<(Text, Hit)> {
    let entry = cache.entry("args", None, background_refresh, |_| source.fetch());
    entry.get(&options).await.map(|(value, hit)| (*CachedReply::new(value).shared().body, hit))
}

const MISS: Hit = Hit { age: None };
const CURRENT: Hit = Hit { age: Some(Duration::ZERO) };

/// Polls the cache until it returns a hit that matches `expected`.
async fn wait_for_hit(cache: &Cache, source: &Arc<Source>, expected: impl Fn(Text, Duration) -> bool) {
    loop {
        let (text, hit) = get(cache, source, true, CacheOptions::default()).await.expect("a value");
        if hit.age.is_some_and(|age| expected(text, age)) {
            return;
        }
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn background_refresh_keeps_value_current() {
    let (cache, source) = (cache(), Source::new(5, "old"));
    let any = CacheOptions::default();
    assert_eq!(get(&cache, &source, true, any).await, Ok(("old", MISS)));
    assert_eq!(get(&cache, &source, true, any).await, Ok(("old", CURRENT)));
    source.set(6, "new");
    wait_for_hit(&cache, &source, |text, age| text == "new" && age.is_zero()).await;
    let revalidate = CacheOptions { must_revalidate: true, max_age: Some(Duration::ZERO), ..any };
    assert_eq!(
        get(&cache, &source, true, revalidate).await,
        Ok(("new", CURRENT)),
        "refreshed entries ignore revalidation"
    );
    assert!(source.fetches() <= 3 && cache.len() == 1);
}

#[tokio::test]
async fn blocking_read_returns_new_index_or_last_value_on_timeout() {
    let (cache, source) = (cache(), Source::new(5, "old"));
    let wait = |index, millis| CacheOptions { index, wait: Duration::from_millis(millis), ..CacheOptions::default() };
    assert_eq!(get(&cache, &source, true, wait(1, 60_000)).await, Ok(("old", MISS)));
    assert_eq!(get(&cache, &source, true, wait(4, 60_000)).await, Ok(("old", CURRENT)));
    let begun = Instant::now();
    assert_eq!(get(&cache, &source, true, wait(5, 20)).await, Ok(("old", MISS)));
    assert!(begun.elapsed() >= Duration::from_millis(20));
    let (woken, ()) = tokio::join!(get(&cache, &source, true, wait(5, 60_000)), async {
        tokio::task::yield_now().await;
        source.set(9, "new");
    });
    assert_eq!(woken, Ok(("new", MISS)));
}

#[tokio::test]
async fn refreshed_value_survives_outage_and_reports_its_age() {
    let (cache, source) = (cache(), Source::new(5, "kept"));
    let wait = |millis| CacheOptions { index: 5, wait: Duration::from_millis(millis), ..CacheOptions::default() };
    get(&cache, &source, true, CacheOptions::default()).await.expect("fetched");
    source.fail();
    wait_for_hit(&cache, &source, |text, age| text == "kept" && !age.is_zero()).await;
    assert_eq!(get(&cache, &source, true, wait(60_000)).await, Err(Error::new("away")), "blocking read gets the error");
    assert!(source.fetches() < 10, "{} fetches while the source is away", source.fetches());
    source.set(5, "kept");
    assert_eq!(get(&cache, &source, true, wait(20)).await, Ok(("kept", MISS)));
    assert_eq!(get(&cache, &source, true, CacheOptions::default()).await, Ok(("kept", CURRENT)), "contact is back");
}

#[tokio::test]
async fn error_is_returned_without_value_and_next_read_retries() {
    let (cache, source) = (cache(), Source::new(5, "late"));
    source.fail();
    for background_refresh in [true, false] {
        assert_eq!(get(&cache, &source, background_refresh, CacheOptions::default()).await, Err(Error::new("away")));
    }
    source.set(5, "late");
    for background_refresh in [true, false] {
        assert_eq!(get(&cache, &source, background_refresh, CacheOptions::default()).await, Ok(("late", MISS)));
    }
}

#[tokio::test]
async fn unrefreshed_value_honors_max_age_and_stale_if_error() {
    let (cache, source) = (cache(), Source::new(1, "first"));
    let any = CacheOptions::default();
    let aged = |age| CacheOptions { max_age: Some(age), ..any };
    let hour = Duration::from_secs(3600);
    let text = |got: Result<(Text, Hit)>| got.map(|(text, hit)| (text, hit.age.is_some()));
    assert_eq!(text(get(&cache, &source, false, any).await), Ok(("first", false)));
    source.set(1, "second");
    assert_eq!(text(get(&cache, &source, false, any).await), Ok(("first", true)));
    assert_eq!(text(get(&cache, &source, false, aged(hour)).await), Ok(("first", true)));
    assert_eq!(text(get(&cache, &source, false, aged(Duration::ZERO)).await), Ok(("second", false)));
    source.set(1, "third");
    let fresh = CacheOptions { must_revalidate: true, ..any };
    assert_eq!(text(get(&cache, &source, false, fresh).await), Ok(("third", false)));
    source.fail();
    assert_eq!(text(get(&cache, &source, false, fresh).await), Err(Error::new("away")));
    let allow_stale = |stale_if_error| CacheOptions { stale_if_error, ..fresh };
    assert_eq!(text(get(&cache, &source, false, allow_stale(hour)).await), Ok(("third", true)));
    assert!(get(&cache, &source, false, allow_stale(Duration::from_nanos(1))).await.is_err(), "too old");
    assert_eq!(text(get(&cache, &source, false, any).await), Ok(("third", true)), "no freshness requirement");
}

#[tokio::test]
async fn concurrent_requests_share_one_fetch() {
    let (cache, source) = (cache(), Source::new(1, "x"));
    let all = futures::future::join_all((0..100).map(|_| get(&cache, &source, false, CacheOptions::default()))).await;
    assert!(all.iter().all(Result::is_ok));
    assert_eq!(source.fetches(), 1);
}

#[tokio::test]
async fn fetches_obey_the_current_rate_limit() {
    let (cache, source) = (Cache::new(20.0, 2), Source::new(1, "x"));
    let fresh = CacheOptions { must_revalidate: true, ..CacheOptions::default() };
    let begun = Instant::now();
    for _ in 0..4 {
        get(&cache, &source, false, fresh).await.expect("fetched");
    }
    assert!(begun.elapsed() >= Duration::from_millis(95), "burst of two, two more after 50 ms each");
    cache.configure(f64::INFINITY, 1);
    for _ in 0..1000 {
        get(&cache, &source, false, fresh).await.expect("fetched, and not at 20 per second");
    }
    assert!(begun.elapsed() < Duration::from_secs(40));
}

#[tokio::test]
async fn idle_and_excess_entries_are_evicted() {
    let cache = cache();
    let source = Source::new(1, "x");
    for number in 0..=MAX_ENTRIES {
        cache.entry(number, None, true, |_| Box::new(|_| Box::pin(std::future::pending())));
    }
    assert!(cache.len() <= MAX_ENTRIES && cache.len() > MAX_ENTRIES / 2);
    let is_cached = |number: usize| cache.entries.lock().contains(&cache.hash(&number, true));
    assert!(!is_cached(0) && is_cached(MAX_ENTRIES - 1), "the least recently used entries go first");
    get(&cache, &source, true, CacheOptions::default()).await.expect("fetched");
    let reader = cache.entry(0_usize, None, true, |_| Box::new(|_| Box::pin(std::future::pending())));
    let waiting = tokio::spawn(async move { reader.get(&CacheOptions::default()).await.is_ok() });
    while !cache.entries.lock().iter().any(|(_, entry)| entry.has_readers()) {
        tokio::task::yield_now().await;
    }
    cache.sweep(Duration::ZERO);
    assert_eq!(cache.len(), 1, "the one that is being read");
    while source.result.receiver_count() > 0 {
        tokio::task::yield_now().await; // an evicted entry stops refreshing
    }
    waiting.abort();
    assert!(waiting.await.is_err());
    cache.sweep(Duration::ZERO);
    assert!(cache.is_empty());
}

#[tokio::test]
async fn value_fetched_with_other_permissions_is_not_served() {
    let (cache, source) = (cache(), Source::new(5, "all rows"));
    let (more, less) = (Authorizer::manage(), Authorizer::from_base("", tribune_acl::Base::Deny));
    let read = async |authorizer: &Authorizer| {
        let entry = cache.entry("args", Some(authorizer), true, |_| source.fetch());
        entry.get(&CacheOptions::default()).await.map(|(value, hit)| (*CachedReply::new(value).shared().body, hit))
    };
    assert_eq!(read(&more).await, Ok(("all rows", MISS)));
    assert_eq!(read(&more).await, Ok(("all rows", CURRENT)));
    source.set(5, "some rows");
    assert_eq!(read(&less).await, Ok(("some rows", MISS)), "the index is the same");
    assert_eq!((read(&less).await, cache.len()), (Ok(("some rows", CURRENT)), 1));
}

#[tokio::test]
async fn value_is_evicted_when_its_token_is_denied() {
    let (cache, source) = (cache(), Source::new(5, "kept"));
    get(&cache, &source, true, CacheOptions::default()).await.expect("fetched");
    let _ = source.result.send_replace(Err(Error::from_message("rpc error making call: ACL not found")));
    while get(&cache, &source, true, CacheOptions::default()).await.is_ok() {
        tokio::task::yield_now().await;
    }
}
