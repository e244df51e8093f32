// The agent's HTTP API: single requests, and data that is kept up to date by blocking queries.

/** The wait time of a blocking query. It bounds how long a silently lost agent goes unnoticed. */
const WAIT_SECONDS = 20;
/** The request timeout. The agent adds up to 1/16 of jitter to the wait, and needs time to respond. */
const ANSWER_MS_MAX = WAIT_SECONDS * 1000 * 1.1 + 8000;
/** Minimum interval between two responses, so that a busy cluster does not keep the browser busy too. */
const PAUSE_MS = 250;
/** Retry delay while the agent is unreachable. */
const RETRY_MS = 1000;

/** Statuses from a proxy that cannot reach the agent, or from an agent that is shutting down. */
const AWAY = [502, 503, 504];
/** A new member also responds with 503 until it has reached a leader. */
const isUnjoined = (status, text) => status === 503 && text.startsWith('No cluster leader');

/** An error response. The message is the response body, or just the status if the body is a proxy's HTML page. */
export class Refusal extends Error {
  constructor(status, text) {
    super((!/^\s*</.test(text) && text.trim()) || `status ${status}`);
    this.status = status;
  }
}

/** Names that browsers and proxies would change if their slashes were not encoded, such as `a/../b` and `a//b`. */
const UNTIDY = /(^|\/)(\/|\.\.?(\/|$))/;

/**
 * A template tag that builds a request path and encodes the names in it: path`/v1/kv/${key}`.
 * Slashes are encoded only where necessary, because many proxies reject encoded slashes.
 */
export function path(parts, ...names) {
  const encoded = names.map(name => {
    if (name === '.' || name === '..') throw new Error(`A browser cannot request the name “${name}”. Use the command line instead.`);
    const whole = encodeURIComponent(name);
    return UNTIDY.test(name) ? whole : whole.replaceAll('%2F', '/');
  });
  return String.raw({ raw: parts }, ...encoded);
}

/**
 * The datacenter is selected in the page's query, as in `/ui/?dc=dc2#/services`. Links to views therefore keep it, and a
 * switch reloads the page, so no draft or pending write can move from one datacenter to another.
 */
export const datacenter = {
  selected: (new URLSearchParams(location.search).get('dc') ?? '').toLowerCase(),
  /** All datacenters, once loaded. The agent's own is first. */
  known: [],
  get isRemote() { return this.selected !== '' && this.selected !== this.known[0]; },
};

/** The routes used by the page that the agent never forwards to another datacenter. */
const LOCAL_ROUTES = /^\/v1\/(agent\/(?!explain\/|history)|catalog\/datacenters)/;

const withParameter = (url, parameter) => url + (url.includes('?') ? '&' : '?') + parameter;

function outageOf(status, text) {
  if (status !== 500) return undefined;
  if (text.includes('No path to datacenter')) return 'unknown';
  return text.includes('Remote DC has no server currently reachable') ? 'unreachable' : undefined;
}

/** The session storage key of the ACL token, which is kept until the tab is closed. */
const KEPT = 'token';
let token = sessionStorage.getItem(KEPT) ?? '';
/** The key with which `corediscover ui` recognises this browser. That command adds the token to each request. */
const session = () => localStorage.getItem('session');

/** The state of the connection to the agent. `changed` is called on every change. */
export const connection = {
  answers: true,
  since: 0,
  leader: true,
  contact: 0,
  /** Why requests to the selected remote datacenter fail: `unknown` or `unreachable`. */
  outage: undefined,
  hasToken: token !== '',
  /** What `corediscover ui` allows, if it serves the page: `read-write`, `read-only` or `none`. */
  access: undefined,
  /** Whether ACLs have denied a request, and whether the reason was an unknown token. */
  refuses: false,
  unknown: false,
  /** Whether ACLs may have filtered the data in the current view. */
  hides: false,
  /** The agent's security mode, once loaded, and whether machines have tokens in that mode. */
  mode: undefined,
  isSecured: false,
  changed() {},
};

function note(facts) {
  const changed = Object.keys(facts).some(name => connection[name] !== facts[name]);
  Object.assign(connection, facts);
  if (changed) connection.changed(connection);
}

const isLoggedIn = access => access !== undefined && access !== 'none';

/** Sets the ACL token for later requests. An empty string clears it. */
export function identify(text) {
  // Strip characters that are invalid in a header. No secret contains them.
  token = text.replace(/[^!-~]/g, '');
  sessionStorage.setItem(KEPT, token);
  note({ refuses: false, unknown: false, hides: false, hasToken: token !== '' || isLoggedIn(connection.access) });
}

/** Quotes large KV flags. They have 64 bits, which JavaScript numbers cannot represent exactly. */
const exact = json => json.replace(/"Flags": ?(\d{16,})/g, '"Flags":"$1"');

/**
 * Sends a request and resolves to `{ data, index, status }`. Throws a `Refusal` for a status of 400 or higher,
 * except for 404 if `missing` is given.
 *
 * Two kinds of responses do not show whether the user's token is valid. An `isPublic` route ignores the token. An
 * `isTokenLookup` route reports a missing token in the same way as an invalid token of the user, and this is treated as a 404.
 *
 * URLs are relative to the page's parent directory, so the UI also works behind a proxy that adds a path prefix.
 */
export async function ask(url, { method = 'GET', body, signal, missing, isPublic, isTokenLookup } = {}) {
  let answer, text;
  const { isRemote, selected } = datacenter;
  const isForwarded = isRemote && !LOCAL_ROUTES.test(url);
  const target = isForwarded ? withParameter(url, `dc=${encodeURIComponent(selected)}`) : url;
  const sent = token;
  const headers = sent ? { 'X-Consul-Token': sent } : {};
  if (session()) headers['X-Corediscover-Session'] = session();
  // Behind a proxy that rewrites `Host`, this header shows the agent that a write does not come from a foreign page.
  if (method !== 'GET') headers['X-Requested-With'] = 'corediscover';
  const limit = AbortSignal.timeout(ANSWER_MS_MAX);
  const end = signal ? AbortSignal.any([signal, limit]) : limit;
  try {
    answer = await fetch(`..${target}`, { method, body, signal: end, headers, cache: 'no-store', redirect: 'error' });
    text = await answer.text();
    const access = answer.headers.get('X-Corediscover-Access');
    if (access) note({ access, hasToken: token !== '' || isLoggedIn(access) });
    if (AWAY.includes(answer.status) && !isUnjoined(answer.status, text)) throw new Refusal(answer.status, text);
  } catch (error) {
    if (!signal?.aborted) note({ answers: false, since: connection.answers ? Date.now() : connection.since });
    throw error;
  }
  const isDenied = answer.status === 403 && /^(Permission denied|ACL not found)|: ACL not found$/.test(text);
  const isMissingToken = isTokenLookup && isDenied && text === 'ACL not found';
  // A denied request always has `X-Consul-KnownLeader: false`, so ignore that header.
  const known = isDenied ? null : answer.headers.get('X-Consul-KnownLeader');
  const leader = known === null ? connection.leader : known === 'true';
  const contact = leader ? 0 : Number(answer.headers.get('X-Consul-LastContact') ?? connection.contact);
  // The agent sends `X-Consul-Results-Filtered-By-ACLs` only to callers with a token.
  const isPart = sent || isLoggedIn(connection.access) ? answer.headers.get('X-Consul-Results-Filtered-By-ACLs') === 'true'
    : answer.headers.get('X-Consul-Default-ACL-Policy') === 'deny';
  // A response to a request with a previous token says nothing about the current token.
  const rights = sent === token && !isPublic && !isMissingToken && {
    refuses: connection.refuses || isDenied,
    unknown: isDenied && !text.startsWith('Permission denied'),
    hides: connection.hides || isPart,
  };
  const outage = isForwarded ? outageOf(answer.status, text) : undefined;
  // Only a response from the displayed datacenter describes its leader and the token's permissions there.
  if (isRemote && !isForwarded) note({ answers: true });
  else note({ answers: true, outage, ...!outage && { leader, contact, ...rights } });
  const index = Number(answer.headers.get('X-Consul-Index') ?? 0);
  if ((answer.status === 404 || isMissingToken) && missing !== undefined) return { data: missing, index, status: 404 };
  if (!answer.ok) throw new Refusal(answer.status, text);
  const isJson = answer.headers.get('Content-Type')?.startsWith('application/json');
  return { data: isJson ? JSON.parse(exact(text)) : text, index, status: answer.status };
}

/** Reads the security mode and default policy that the agent enforces. Resolves to `undefined` if that fails. */
export async function readSecurity() {
  const security = await ask('/v1/operator/security', { isPublic: true }).then(({ data }) => data, () => undefined);
  if (!security && connection.outage) return undefined;
  const mode = security?.Mode ?? connection.mode ?? 'off';
  note({ mode, isSecured: mode !== 'off' });
  return security;
}

const pause = (ms, signal) => new Promise(done => {
  const end = () => {
    clearTimeout(timer);
    signal.removeEventListener('abort', end);
    done();
  };
  const timer = setTimeout(end, ms);
  signal.addEventListener('abort', end);
});

/** The loads that have not had their first result. The view is busy until there are none. */
const loading = new Set();

/**
 * Keeps a view up to date until the returned function is called.
 *
 * `load(wait, get)` reads the data. `wait(url)` is a blocking query: from its second call on, it resolves when the data
 * changes. `get(url)` resolves immediately. A browser allows six connections per agent across all its windows, so a load
 * may have at most one `wait`, a view at most two loads that wait, and a hidden page sends no requests. For data without blocking
 * queries, `every` is the poll interval.
 *
 * All reads are stale reads, so they work without a leader. `connection` reports how old the data is.
 */
export function follow(load, show, { every = PAUSE_MS, failed = () => {} } = {}) {
  const stop = new AbortController();
  const view = document.querySelector('main');
  view.setAttribute('aria-busy', 'true');
  loading.add(stop);
  const settle = () => {
    if (loading.delete(stop) && loading.size === 0) view.removeAttribute('aria-busy');
  };
  let index = 0;
  let asking = new AbortController();
  const hide = () => { if (document.hidden) asking.abort(); };
  document.addEventListener('visibilitychange', hide, { signal: stop.signal });
  stop.signal.addEventListener('abort', () => { asking.abort(); settle(); });

  const stale = url => withParameter(url, 'stale');
  const get = async (url, options) => (await ask(stale(url), { ...options, signal: asking.signal })).data;
  const wait = async (url, options) => {
    const query = index > 0 ? `&index=${index}&wait=${WAIT_SECONDS}s` : '';
    const answer = await ask(stale(url) + query, { ...options, signal: asking.signal });
    // The index goes down after a snapshot restore or an agent restart. Start over in that case.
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
        settle();
        await pause(every, stop.signal);
      } catch (error) {
        if (stop.signal.aborted) return;
        // A new member refuses blocking queries, but serves the same read without an index.
        const isRepeatable = index > 0 && isUnjoined(error.status, error.message);
        index = 0;
        if (asking.signal.aborted || isRepeatable) continue;
        if (connection.answers) {
          settle();
          failed(error);
        }
        await pause(RETRY_MS, stop.signal);
      }
    }
  })();
  return () => stop.abort();
}
