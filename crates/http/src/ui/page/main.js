// The UI's entry point: routes the URL to a view and shows the connection status.

import { POLICY, ROLE, TOKEN } from './acl.js';
import { aclForm } from './acl-form.js';
import { aclItem } from './acl-item.js';
import { aclList } from './acl-list.js';
import { ask, connection, datacenter, identify, readSecurity } from './api.js';
import { applications } from './apps.js';
import { draw, h } from './dom.js';
import { command, name, plain, span } from './words.js';
import { changes } from './changes.js';
import { followDatacenters, outageMessage } from './datacenters.js';
import { secret } from './dialog.js';
import { dns } from './dns.js';
import { key, keys, newKey } from './keys.js';
import { machine, machines } from './machines.js';
import { overview } from './overview.js';
import { routes } from './routes.js';
import { service, services } from './services.js';
import { sessions } from './sessions.js';
import { unit, units } from './units.js';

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
  applications: [applications, 'Applications'],
  units: [units, 'Units'],
  unit: [unit, 'Units'],
  routes: [routes, 'Routes'],
  keys: [keys, 'Keys'],
  key: [key, 'Keys'],
  'new-key': [newKey, 'Keys'],
  sessions: [sessions, 'Sessions'],
  changes: [changes, 'Changes'],
  dns: [dns, 'DNS'],
  ...Object.fromEntries([TOKEN, POLICY, ROLE].flatMap(kind => [
    [kind.all, [aclList(kind), 'ACLs']],
    [kind.one, [aclItem(kind), 'ACLs']],
    [`new-${kind.one}`, [aclForm(kind, 'new'), 'ACLs']],
    [`edit-${kind.one}`, [aclForm(kind, 'edit'), 'ACLs']],
  ])),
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
  document.title = [item, entry, datacenter.selected, 'corediscover'].filter(Boolean).map(plain).join(' · ');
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

async function enterToken() {
  const text = await secret('ACL token', [
    connection.isSecured && !connection.access && ['To get a short-lived token, run ', h('code', null, 'sudo corediscover ui-token'),
      datacenter.isRemote ? ` on any machine in ${plain(datacenter.selected)}. ` : ' on any machine. '],
    'Enter the token’s secret ID. The browser forgets it when this tab is closed.',
    connection.hasToken && ` Leave the field empty to continue ${connection.access ? 'with your login' : 'without a token'}.`,
  ], 'Use this token');
  if (text !== undefined) useToken(text);
}

/** Sets the ACL token and reloads the view. */
function useToken(text) {
  identify(text);
  self = undefined;
  open(true);
  introduce();
}

const tokenButton = text => h('button', { type: 'button', onclick: enterToken }, text);

/** Shows a notice that ACLs may have filtered the view, unless the access denied notice is already shown. */
function tellPart({ hides, refuses, hasToken, mode }) {
  const part = document.querySelector('#part');
  // Browsing a secured cluster without a token is normal, so that notice is not a warning.
  const isVisitor = mode === 'on' && !hasToken;
  part.classList.toggle('neutral', isVisitor);
  if (isVisitor) draw(part, 'Without a token, you can see services and machines. ', tokenButton('Enter a token…'));
  else if (hasToken) draw(part, hides && 'ACLs hide some results from your token.');
  else draw(part, mode && hides && !refuses && ['ACLs may hide some results. ', tokenButton('Enter a token…')]);
}

function showStatus(facts) {
  const { answers, since, leader, contact, outage, refuses, unknown, hasToken, mode, access } = facts;
  const status = answers && access !== 'none' ? outage ?? (leader ? 'live' : 'no leader') : 'offline';
  draw(document.querySelector('#agent'),
    datacenter.isRemote
      ? [name(datacenter.selected), ' ']
      : self && [name(self.NodeName), h('span', { class: 'quiet' }, ` ${plain(self.Datacenter)} `)],
    h('span', { class: `state ${status === 'live' ? 'passing' : 'critical'}` }, status),
    access === 'read-only' && h('span', { class: 'quiet' }, ' read-only'),
    hasToken && [' ', tokenButton('Token…')]);
  tellPart(facts);
  const trouble = document.querySelector('#trouble');
  if (access === 'none') {
    draw(trouble, h('p', null, 'This browser is not logged in. Open the link that ', h('code', null, 'corediscover ui'), ' has printed.'));
  } else if (!answers) {
    const time = new Date(since).toLocaleTimeString('en-GB');
    draw(trouble, h('p', null, `The agent has not responded since ${time}. `,
      'This page shows the data from that time and will resume when the agent is back.',
      access && [' If ', h('code', null, 'corediscover ui'), ' has ended, run it again.']));
  } else if (outage) {
    draw(trouble, outageMessage(outage));
  } else if (!leader) {
    draw(trouble,
      h('p', null, 'The cluster has no leader: writes fail, and this page shows ',
        datacenter.isRemote ? 'the copy of one of its servers' : 'the agent’s local copy',
        // Keep screen readers from announcing every change.
        contact < AGE_MAX && h('span', { 'aria-live': 'off' }, `, which is ${span(contact / 1000)} old`),
        '. To diagnose the problem, run this on one of the machines:'),
      command('corediscover doctor'));
  } else if (hasToken && unknown) {
    draw(trouble, h('p', null, 'This token does not exist in the cluster. It may have expired or been deleted. ',
      datacenter.known.length > 1 && 'A local token is valid only in the datacenter that created it. ',
      tokenButton('Enter another token…'), ' ',
      h('button', { type: 'button', onclick: () => useToken('') }, 'Continue without a token')));
  } else if (refuses && !hasToken && mode && mode !== 'on') {
    draw(trouble, h('p', null, 'ACLs are enabled, and some data requires a token. ',
      tokenButton('Enter a token…')));
  } else draw(trouble);
}

async function introduce() {
  await readSecurity();
  try {
    self = (await ask('/v1/agent/self')).data.Config;
  } catch {
    // Retried on the next change of the connection state.
  }
  showStatus(connection);
}

connection.changed = facts => {
  showStatus(facts);
  if (facts.answers && !(self && facts.mode)) introduce();
};
// A view sends this event to open the token dialog.
addEventListener('entertoken', enterToken);
addEventListener('hashchange', () => open(false));
// Following the skip link would switch views, because the URL fragment selects the view.
document.querySelector('.skip').addEventListener('click', event => {
  event.preventDefault();
  main.focus();
});
const listed = followDatacenters();
// Views need to know whether the selected datacenter is the agent's own.
if (datacenter.selected) await listed;
open(true);
introduce();
