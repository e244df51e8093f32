//! Sends requests from many threads, to test that they cannot pass a limit together.

const THREADS: usize = 24;

/// Sends `count` numbered requests, and returns how many succeed. The others must fail with the status and the
/// message in `refusal`.
pub(crate) fn count_accepted(
    count: usize,
    refusal: (u16, &str),
    send: impl Fn(usize) -> (u16, String) + Sync,
) -> usize {
    let is_accepted = |number: &usize| {
        let (status, body) = send(*number);
        assert!(status == 200 || (status == refusal.0 && body.contains(refusal.1)), "{status} {body}");
        status == 200
    };
    std::thread::scope(|scope| {
        let threads: [_; THREADS] = std::array::from_fn(|first| {
            scope.spawn(move || (first..count).step_by(THREADS).filter(is_accepted).count())
        });
        threads.into_iter().map(|thread| thread.join().unwrap()).sum()
    })
}
