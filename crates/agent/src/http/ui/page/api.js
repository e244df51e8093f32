// The agent's HTTP API: single requests, and data that is kept up to date by blocking queries.

/** How long a blocking query waits. An agent that has gone without a word is noticed after this time. */
const WAIT_SECONDS = 20;
/** The agent adds up to a sixteenth to the wait, and needs time to answer. */
const ANSWER_MS_MAX = WAIT_SECONDS * 1000 * 1.1 + 8000;
/** Shortest time between two answers, so that a busy cluster does not keep the browser busy too. */
const PAUSE_MS = 250;
/** Time between two attempts to reach an agent that does not answer. */
const RETRY_MS = 1000;

/** Statuses of a proxy that does not reach the agent, and of an agent that is stopping. */
const AWAY = [502, 503, 504];

/** An answer with an error status. Its message is the agent's text; a proxy's HTML says no more than the status. */
class Refusal extends Error {
  constructor(status, text) {
    super((!/^\s*</.test(text) && text.trim()) || `status ${status}`);
    this.status = status;
  }
}

/** Names that browsers and proxies would change if their slashes were not encoded, such as `a/../b` and `a//b`. */
const UNTIDY = /(^|\/)(\/|\.\.?(\/|$))/;

/**
 * The path of a request; names in it are encoded: path`/v1/kv/${key}`.
 * Slashes are encoded only where they have to be, because many proxies refuse that.
 */
export function path(parts, ...names) {
  const encoded = names.map(name => {
    if (name === '.' || name === '..') throw new Error(`A browser cannot ask for the name “${name}”: use the command line.`);
    const whole = encodeURIComponent(name);
    return UNTIDY.test(name) ? whole : whole.replaceAll('%2F', '/');
  });
  return String.raw({ raw: parts }, ...encoded);
}

/** Where the browser keeps the ACL token until the tab is closed. */
const KEPT = 'token';
let token = sessionStorage.getItem(KEPT) ?? '';

/** What is known about the connection to the agent. `changed` is called with it. */
export const connection = {
  answers: true,
  since: 0,
  leader: true,
  contact: 0,
  hasToken: token !== '',
  /** Whether ACLs have refused a request, and whether they did because there is no such token. */
  refuses: false,
  unknown: false,
  /** Whether ACLs may have left something out of what the view shows. */
  hides: false,
  changed() {},
};

function note(facts) {
  const changed = Object.keys(facts).some(name => connection[name] !== facts[name]);
  Object.assign(connection, facts);
  if (changed) connection.changed(connection);
}

/** From now on requests have this ACL token; an empty one is none. */
export function identify(text) {
  // No secret has characters that a header cannot carry.
  token = text.replace(/[^!-~]/g, '');
  sessionStorage.setItem(KEPT, token);
  note({ refuses: false, unknown: false, hides: false, hasToken: token !== '' });
}

/** The flags of a key have 64 bits, which JavaScript's numbers lack: they stay a text. */
const exact = json => json.replace(/"Flags": ?(\d{16,})/g, '"Flags":"$1"');

/**
 * Sends a request; resolves to `{ data, index, status }`. A status of 400 and more is a `Refusal`, except 404 with `missing`.
 *
 * The API is beside the folder of the page, also where a proxy has both under a path of its own.
 */
export async function ask(url, { method = 'GET', body, signal, missing } = {}) {
  let answer, text;
  const sent = token;
  const headers = sent ? { 'X-Consul-Token': sent } : {};
  // Behind a proxy that rewrites `Host`, this header shows the agent that a write does not come from a foreign page.
  if (method !== 'GET') headers['X-Requested-With'] = 'corediscover';
  const limit = AbortSignal.timeout(ANSWER_MS_MAX);
  const end = signal ? AbortSignal.any([signal, limit]) : limit;
  try {
    answer = await fetch(`..${url}`, { method, body, signal: end, headers, cache: 'no-store', redirect: 'error' });
    text = await answer.text();
    if (AWAY.includes(answer.status)) throw new Refusal(answer.status, text);
  } catch (error) {
    if (!signal?.aborted) note({ answers: false, since: connection.answers ? Date.now() : connection.since });
    throw error;
  }
  const isDenied = answer.status === 403 && /^(Permission denied|ACL not found)/.test(text);
  // A refusal also says that no leader is known, though nobody has looked for one.
  const known = isDenied ? null : answer.headers.get('X-Consul-KnownLeader');
  const leader = known === null ? connection.leader : known === 'true';
  const contact = leader ? 0 : Number(answer.headers.get('X-Consul-LastContact') ?? connection.contact);
  // Only who has a token is told that something was left out.
  const isPart = sent ? answer.headers.get('X-Consul-Results-Filtered-By-ACLs') === 'true'
    : answer.headers.get('X-Consul-Default-ACL-Policy') === 'deny';
  // The answer to an earlier token says nothing about this one.
  const rights = sent === token && {
    refuses: connection.refuses || isDenied,
    unknown: isDenied && text.startsWith('ACL not found'),
    hides: connection.hides || isPart,
  };
  note({ answers: true, leader, contact, ...rights });
  const index = Number(answer.headers.get('X-Consul-Index') ?? 0);
  if (answer.status === 404 && missing !== undefined) return { data: missing, index, status: 404 };
  if (!answer.ok) throw new Refusal(answer.status, text);
  const isJson = answer.headers.get('Content-Type')?.startsWith('application/json');
  return { data: isJson ? JSON.parse(exact(text)) : text, index, status: answer.status };
}

const pause = (ms, signal) => new Promise(done => {
  const timer = setTimeout(done, ms);
  signal.addEventListener('abort', () => { clearTimeout(timer); done(); }, { once: true });
});

/**
 * Keeps a view up to date until the function that it returns is called.
 *
 * `load(wait, get)` reads the data. `wait(url)` is a blocking query: from its second call on it answers when something has
 * changed. `get(url)` answers at once. A load has one `wait` at most, a view two loads, and a hidden page asks nothing: a browser
 * has six connections to an agent for all its windows. Where nothing can be waited for, `every` is the time between two loads.
 *
 * All reads are stale ones: they are answered without a leader too, and `connection` tells how old they are.
 */
export function follow(load, show, { every = PAUSE_MS, failed = () => {} } = {}) {
  const stop = new AbortController();
  const view = document.querySelector('main');
  view.setAttribute('aria-busy', 'true');
  let index = 0;
  let asking = new AbortController();
  const hide = () => { if (document.hidden) asking.abort(); };
  document.addEventListener('visibilitychange', hide, { signal: stop.signal });
  stop.signal.addEventListener('abort', () => asking.abort());

  const stale = url => url + (url.includes('?') ? '&' : '?') + 'stale';
  const get = async (url, options) => (await ask(stale(url), { ...options, signal: asking.signal })).data;
  const wait = async (url, options) => {
    const query = index > 0 ? `&index=${index}&wait=${WAIT_SECONDS}s` : '';
    const answer = await ask(stale(url) + query, { ...options, signal: asking.signal });
    // After a restore, or an agent that has begun anew, the index is lower: then it is read from the start.
    index = answer.index < index ? 0 : answer.index;
    return answer.data;
  };

  (async () => {
    while (!stop.signal.aborted) {
      if (document.hidden) {
        await new Promise(done => {
          document.addEventListener('visibilitychange', done, { once: true, signal: stop.signal });
          stop.signal.addEventListener('abort', done, { once: true });
        });
        continue;
      }
      asking = new AbortController();
      try {
        const data = await load(wait, get);
        if (stop.signal.aborted) return;
        show(data);
        view.removeAttribute('aria-busy');
        await pause(every, stop.signal);
      } catch (error) {
        if (stop.signal.aborted) return;
        index = 0;
        if (asking.signal.aborted) continue;
        if (connection.answers) {
          view.removeAttribute('aria-busy');
          failed(error);
        }
        await pause(RETRY_MS, stop.signal);
      }
    }
  })();
  return () => stop.abort();
}
