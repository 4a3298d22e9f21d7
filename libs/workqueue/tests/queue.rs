//! The test cases of client-go's work queue, and tests of waiting. The clock is paused, and advances only
//! when all tasks wait.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, advance, sleep, timeout};
use workqueue::{Limits, Queue, exposition};

fn queue<T: Clone + Ord>() -> Arc<Queue<T>> {
    Arc::new(Queue::new(Limits::default()))
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Whether `future` never completes.
async fn hangs(future: impl Future) -> bool {
    timeout(Duration::from_secs(100_000), future).await.is_err()
}

#[tokio::test(start_paused = true)]
async fn producers_and_workers_until_shut_down() {
    let queue = queue();
    let mut producers = JoinSet::new();
    for item in 0..50 {
        let queue = Arc::clone(&queue);
        producers.spawn(async move {
            for _ in 0..50 {
                queue.add(item);
                sleep(ms(1)).await;
            }
        });
    }
    let mut workers = JoinSet::new();
    for _ in 0..10 {
        let queue = Arc::clone(&queue);
        workers.spawn(async move {
            let mut got = 0;
            while let Some(item) = queue.get().await {
                assert!(item < 50, "added after the queue was shut down");
                sleep(ms(3)).await;
                queue.done(&item);
                got += 1;
            }
            got
        });
    }
    producers.join_all().await;
    queue.shut_down();
    queue.add(50);
    queue.add_after(51, ms(1));
    queue.add_rate_limited(52);
    let got: usize = workers.join_all().await.into_iter().sum();
    assert!((50..2_500).contains(&got), "{got} pieces of work for 50 items added 50 times");
    assert!(queue.is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_item_added_twice_comes_once() {
    let queue = queue();
    for (item, len) in [("foo", 1), ("bar", 2), ("foo", 2)] {
        queue.add(item);
        assert_eq!(queue.len(), len);
    }
    assert_eq!(queue.get().await, Some("foo"), "the first comes first");
    assert_eq!(queue.get().await, Some("bar"));
    assert!(hangs(queue.get()).await);
}

#[tokio::test(start_paused = true)]
async fn an_item_added_while_processed_comes_again_once_done() {
    let queue = queue();
    queue.add("foo");
    assert_eq!(queue.get().await, Some("foo"));
    queue.add("foo");
    queue.add("foo");
    assert_eq!(queue.len(), 0);
    assert!(hangs(queue.get()).await, "another worker must not have it at the same time");
    let other = tokio::spawn({
        let queue = Arc::clone(&queue);
        async move { queue.get().await }
    });
    queue.done(&"foo");
    assert_eq!(other.await.expect("the worker ends"), Some("foo"));
    queue.done(&"foo");
    queue.done(&"foo");
    assert!(hangs(queue.get()).await, "it was added twice, but before the second time it was processed");
}

#[tokio::test(start_paused = true)]
async fn shutting_down_drops_what_a_delay_holds_back() {
    let queue = queue();
    queue.add_after("foo", ms(10));
    let worker = tokio::spawn({
        let queue = Arc::clone(&queue);
        async move { queue.get().await }
    });
    sleep(ms(1)).await;
    queue.shut_down();
    assert_eq!(worker.await.expect("the worker ends"), None);
    advance(ms(20)).await;
    assert_eq!(queue.len(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_delay_passes_first() {
    let queue = queue();
    queue.add_after("foo", ms(50));
    assert_eq!(queue.len(), 0);
    let start = Instant::now();
    assert_eq!(queue.get().await, Some("foo"));
    assert!((ms(50)..=ms(51)).contains(&start.elapsed()), "it came after {:?}", start.elapsed());
    queue.done(&"foo");
    assert!(hangs(queue.get()).await, "it comes once");
    queue.add_after("foo", Duration::ZERO);
    assert_eq!(queue.len(), 1, "no delay is no wait");
    queue.add_after("bar", Duration::MAX);
    queue.done(&queue.get().await.expect("foo"));
    assert!(hangs(queue.get()).await);
}

#[tokio::test(start_paused = true)]
async fn of_two_delays_the_sooner_holds() {
    for (first, second) in [(50, 70), (70, 50)] {
        let queue = queue();
        queue.add_after("foo", ms(first));
        queue.add_after("foo", ms(second));
        advance(ms(49)).await;
        assert_eq!(queue.len(), 0);
        advance(ms(2)).await;
        assert_eq!(queue.get().await, Some("foo"));
        queue.done(&"foo");
        assert!(hangs(queue.get()).await, "the later one is gone");
    }
}

#[tokio::test(start_paused = true)]
async fn an_addition_does_not_end_a_delay() {
    let queue = queue();
    queue.add_after("foo", ms(50));
    queue.add("foo");
    assert_eq!(queue.get().await, Some("foo"));
    queue.done(&"foo");
    assert_eq!(queue.get().await, Some("foo"), "it comes once more when its time has come");
}

#[tokio::test(start_paused = true)]
async fn delayed_items_come_in_the_order_of_their_times() {
    let queue = queue();
    queue.add_after("foo", ms(1_000));
    queue.add_after("bar", ms(500));
    queue.add_after("baz", ms(250));
    advance(ms(600)).await;
    queue.add("now");
    advance(ms(1_400)).await;
    assert_eq!(queue.len(), 4);
    for want in ["baz", "bar", "now", "foo"] {
        assert_eq!(queue.get().await, Some(want));
    }
}

#[tokio::test(start_paused = true)]
async fn a_sooner_delay_reaches_workers_that_wait_already() {
    let queue = queue();
    queue.add_after("late", ms(10_000));
    let mut workers = JoinSet::new();
    for _ in 0..2 {
        let queue = Arc::clone(&queue);
        workers.spawn(async move {
            let start = Instant::now();
            (queue.get().await, start.elapsed().as_millis() / 10 * 10)
        });
    }
    // A cancelled `get` must not consume an item or a wakeup.
    assert!(timeout(ms(5), queue.get()).await.is_err());
    queue.add_after("soon", ms(100));
    let mut got = workers.join_all().await;
    got.sort();
    assert_eq!(got, [(Some("late"), 10_000), (Some("soon"), 100)]);
}

#[tokio::test(start_paused = true)]
async fn what_fails_waits_longer_until_it_is_forgotten() {
    let queue = queue();
    let mut start = Instant::now();
    for (failures, wait) in [(1, 5), (2, 10), (3, 20), (4, 40)] {
        queue.add_rate_limited("foo");
        assert_eq!(queue.num_requeues(&"foo"), failures);
        queue.get().await;
        let waited = start.elapsed();
        assert!((ms(wait)..=ms(wait + 1)).contains(&waited), "failure {failures}: {waited:?}");
        queue.done(&"foo");
        start = Instant::now();
    }
    queue.forget(&"foo");
    assert_eq!(queue.num_requeues(&"foo"), 0);
}

#[tokio::test(start_paused = true)]
async fn metrics_tell_what_client_go_tells() {
    let queue = queue();
    queue.add("foo");
    assert_eq!((queue.metrics().adds, queue.metrics().depth), (1, 1));
    advance(ms(50)).await;
    queue.get().await;
    let metrics = queue.metrics();
    assert_eq!((metrics.depth, metrics.queue_duration.count(), metrics.queue_duration.sum()), (0, 1, ms(50)));
    for _ in 0..5 {
        queue.add("foo");
    }
    assert_eq!(
        (queue.metrics().adds, queue.metrics().depth),
        (2, 1),
        "added again once, and not begun since"
    );
    advance(ms(25)).await;
    assert_eq!(queue.metrics().unfinished_work, ms(25));
    queue.done(&"foo");
    queue.add("bar");
    assert_eq!(queue.metrics().work_duration.sum(), ms(25));
    queue.get().await;
    advance(ms(1)).await;
    queue.get().await;
    advance(ms(1)).await;
    queue.add_after("baz", ms(5_000));
    let metrics = queue.metrics();
    assert_eq!((metrics.unfinished_work, metrics.longest_running_processor), (ms(3), ms(2)));

    let text = exposition(&[("nodes", metrics)]);
    for line in [
        "# TYPE workqueue_depth gauge",
        "workqueue_depth{name=\"nodes\"} 0",
        "workqueue_adds_total{name=\"nodes\"} 3",
        "workqueue_retries_total{name=\"nodes\"} 1",
        "workqueue_unfinished_work_seconds{name=\"nodes\"} 0.003",
        "workqueue_longest_running_processor_seconds{name=\"nodes\"} 0.002",
        "# TYPE workqueue_queue_duration_seconds histogram",
        "workqueue_queue_duration_seconds_bucket{name=\"nodes\",le=\"0.01\"} 1",
        "workqueue_queue_duration_seconds_bucket{name=\"nodes\",le=\"0.1\"} 3",
        "workqueue_queue_duration_seconds_bucket{name=\"nodes\",le=\"+Inf\"} 3",
        "workqueue_queue_duration_seconds_sum{name=\"nodes\"} 0.076",
        "workqueue_queue_duration_seconds_count{name=\"nodes\"} 3",
        "workqueue_work_duration_seconds_count{name=\"nodes\"} 1",
    ] {
        assert!(text.lines().any(|given| given == line), "{line} is missing in\n{text}");
    }
}
