//! JavaScript that the tests run in the page.

/// A script that returns the page's contrast, layout and structure problems.
pub(super) const FAULTS: &str = include_str!("faults.js");
/// Makes the page's blocking queries outlast the test, so that only a change can update the page.
pub(super) const NO_POLL_TIMEOUT: &str = "{
    const ask = window.fetch;
    window.fetch = (url, options) => ask(url.replace('wait=20s', 'wait=600s'), options);
    AbortSignal.timeout = () => new AbortController().signal;
} 0";
/// Simulates a reverse proxy that serves the agent at `/consul/` and something else at `/`. Like Apache, it
/// rejects encoded slashes.
pub(super) const PROXY: &str = "{
    const ask = window.fetch;
    const start = '/consul';
    history.replaceState(null, '', `${start}/ui/`);
    window.fetch = async (url, options) => {
        const { pathname, search } = new URL(url, location);
        const isAgent = pathname.startsWith(`${start}/`) && !pathname.includes('%2F');
        if (!isAgent) return new Response('<html>something else</html>', { status: 404 });
        if (window.isAway) return new Response('<html>Bad Gateway</html>', { status: 502 });
        return ask(pathname.slice(start.length) + search, options);
    };
} 0";
/// Makes every request hang, and shortens the page's request timeout to 100 ms.
pub(super) const HANG_REQUESTS: &str = "{
    const limit = AbortSignal.timeout.bind(AbortSignal);
    AbortSignal.timeout = () => limit(100);
    window.fetch = (url, { signal }) => new Promise((done, fail) => {
        signal.addEventListener('abort', () => fail(signal.reason));
    });
} 0";
/// Drops the responses to writes.
pub(super) const DROP_WRITE_RESPONSES: &str = "{
    const ask = window.fetch;
    window.fetch = async (url, options) => {
        const answer = await ask(url, options);
        if (options.method !== 'PUT') return answer;
        window.isLost = true;
        throw new TypeError('lost');
    };
} 0";
/// Scrolls down one screen at a time. Returns how often visible rows were missing, and the median frame time
/// in milliseconds.
pub(super) const SCROLLED: &str = "(async () => {
    const frame = () => new Promise(requestAnimationFrame);
    const times = [];
    let gaps = 0;
    for (let step = 0; step < 40; step += 1) {
        scrollBy(0, innerHeight);
        const start = await frame();
        await frame();
        times.push((await frame() - start) / 2);
        const links = [...document.querySelectorAll('tbody a')].map(link => link.getBoundingClientRect());
        if (links.length === 0 || links[0].top > 0 || links.at(-1).bottom < innerHeight) gaps += 1;
    }
    return [gaps, times.sort((a, b) => a - b)[times.length / 2]];
})()";
