// The UI's entry point: routes the URL to a view and shows the connection status.

import { ask, connection, identify } from './api.js';
import { draw, h } from './dom.js';
import { command, name, plain, span } from './words.js';
import { changes } from './changes.js';
import { secret } from './dialog.js';
import { dns } from './dns.js';
import { key, keys, newKey } from './keys.js';
import { machine, machines } from './machines.js';
import { overview } from './overview.js';
import { routes } from './routes.js';
import { service, services } from './services.js';
import { sessions } from './sessions.js';

/**
 * Views by the first URL segment, with their navigation entry. A view receives the page's main element, the rest of the
 * URL and its query, and returns a function that closes it.
 */
const VIEWS = {
  overview: [overview, 'Overview'],
  services: [services, 'Services'],
  service: [service, 'Services'],
  machines: [machines, 'Machines'],
  machine: [machine, 'Machines'],
  routes: [routes, 'Routes'],
  keys: [keys, 'Keys'],
  key: [key, 'Keys'],
  'new-key': [newKey, 'Keys'],
  sessions: [sessions, 'Sessions'],
  changes: [changes, 'Changes'],
  dns: [dns, 'DNS'],
  // Bookmarks may have the URLs of release 0.2.
  nodes: [machines, 'Machines'],
  node: [machine, 'Machines'],
  gossip: [machines, 'Machines'],
  servers: [(parent, item) => machines(parent, item, new URLSearchParams({ show: 'servers' })), 'Machines'],
};

const main = document.querySelector('main');
let close = () => {};

function decoded(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

function open(isFirst) {
  const [address, query] = location.hash.slice(2).split('?');
  const slash = address.indexOf('/');
  const [wanted, item] = slash < 0 ? [address] : [address.slice(0, slash), decoded(address.slice(slash + 1))];
  const view = Object.hasOwn(VIEWS, wanted) ? wanted : 'overview';
  const [start, entry] = VIEWS[view];
  for (const link of document.querySelectorAll('nav a')) {
    const isCurrent = link.textContent === entry;
    if (isCurrent) link.setAttribute('aria-current', 'page');
    else link.removeAttribute('aria-current');
    if (isCurrent) link.scrollIntoView({ block: 'nearest', inline: 'center' });
  }
  close();
  main.replaceChildren();
  connection.hides = false;
  tellPart(connection);
  document.title = `${item ? `${plain(item)} · ${entry}` : entry} · corediscover`;
  close = start(main, item, new URLSearchParams(query));
  if (!isFirst) {
    scrollTo(0, 0);
    main.focus({ preventScroll: true });
  }
}

/** An agent that has had no leader contact since it started reports more milliseconds than this. */
const AGE_MAX = 1e12;
/** The agent's node name and datacenter, once loaded. */
let self;

/** Prompts for an ACL token and reloads the view. */
async function enterToken() {
  const text = await secret('ACL token', 'Enter the token’s secret ID. The browser forgets it when this tab is closed.', 'Use this token');
  if (text === undefined) return;
  identify(text);
  self = undefined;
  open(true);
  introduce();
}

const tokenButton = text => h('button', { type: 'button', onclick: enterToken }, text);

/** Shows a notice that ACLs may have filtered the view, unless the access denied notice is already shown. */
function tellPart({ hides, refuses, hasToken }) {
  draw(document.querySelector('#part'), hides && (hasToken
    ? 'ACLs hide some results from your token.'
    : !refuses && ['ACLs may hide some results. ', tokenButton('Enter a token…')]));
}

function tell(facts) {
  const { answers, since, leader, contact, refuses, unknown, hasToken } = facts;
  const status = answers ? (leader ? 'live' : 'no leader') : 'offline';
  draw(document.querySelector('#agent'),
    self && [name(self.NodeName), h('span', { class: 'quiet' }, ` ${plain(self.Datacenter)} `)],
    h('span', { class: `state ${answers && leader ? 'passing' : 'critical'}` }, status),
    hasToken && [' ', tokenButton('Token…')]);
  tellPart(facts);
  const trouble = document.querySelector('#trouble');
  if (!answers) {
    const time = new Date(since).toLocaleTimeString('en-GB');
    draw(trouble, h('p', null, `The agent has not responded since ${time}. `,
      'This page shows the data from that time and will resume when the agent is back.'));
  } else if (!leader) {
    draw(trouble,
      h('p', null, 'The cluster has no leader: writes fail, and this page shows the agent’s local copy',
        // Keep screen readers from announcing every change.
        contact < AGE_MAX && h('span', { 'aria-live': 'off' }, `, which is ${span(contact / 1000)} old`),
        '. To diagnose the problem, run this on one of the machines:'),
      command('corediscover doctor'));
  } else if (hasToken && unknown) {
    draw(trouble, h('p', null, 'This token does not exist in the cluster. ', tokenButton('Enter another token…')));
  } else if (refuses && !hasToken) {
    draw(trouble, h('p', null, 'ACLs are enabled, and some data requires a token. ',
      tokenButton('Enter a token…')));
  } else draw(trouble);
}

async function introduce() {
  try {
    self = (await ask('/v1/agent/self')).data.Config;
  } catch {
    // Retried on the next change of the connection state.
  }
  tell(connection);
}

connection.changed = facts => {
  tell(facts);
  if (facts.answers && !self) introduce();
};
addEventListener('hashchange', () => open(false));
// Following the skip link would switch views, because the URL fragment selects the view.
document.querySelector('.skip').addEventListener('click', event => {
  event.preventDefault();
  main.focus();
});
open(true);
introduce();
