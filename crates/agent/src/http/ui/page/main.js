// Starts the page: finds the view for an address, and tells how the agent is.

import { ask, connection, identify } from './api.js';
import { draw, h } from './dom.js';
import { command, name, plain, span } from './words.js';
import { changes } from './changes.js';
import { secret } from './dialog.js';
import { dns } from './dns.js';
import { gossip } from './gossip.js';
import { key, keys, newKey } from './keys.js';
import { node, nodes } from './nodes.js';
import { servers } from './servers.js';
import { service, services } from './services.js';
import { sessions } from './sessions.js';

/**
 * Views by the first part of the address, with the entry of the navigation that they belong to. A view gets the page's main
 * element, the rest of the address and its query, and returns a function that ends it.
 */
const VIEWS = {
  services: [services, 'Services'],
  service: [service, 'Services'],
  nodes: [nodes, 'Nodes'],
  node: [node, 'Nodes'],
  keys: [keys, 'Keys'],
  key: [key, 'Keys'],
  'new-key': [newKey, 'Keys'],
  sessions: [sessions, 'Sessions'],
  servers: [servers, 'Servers'],
  gossip: [gossip, 'Gossip'],
  changes: [changes, 'Changes'],
  dns: [dns, 'DNS'],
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
  const view = Object.hasOwn(VIEWS, wanted) ? wanted : 'services';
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

/** An agent that has not heard a leader since its start tells a greater number of milliseconds. */
const AGE_MAX = 1e12;
/** The agent's name and datacenter, once it has told them. */
let self;

/** Asks for the token of people who may see more. */
async function enterToken() {
  const text = await secret('ACL token', 'Its secret. The browser forgets it when this tab is closed.', 'Use this token');
  if (text === undefined) return;
  identify(text);
  self = undefined;
  open(true);
  introduce();
}

const tokenButton = text => h('button', { type: 'button', onclick: enterToken }, text);

/** Says that a view may lack something, unless it is said already that the agent refuses. */
function tellPart({ hides, refuses, hasToken }) {
  draw(document.querySelector('#part'), hides && (hasToken
    ? 'Your token does not see everything: ACLs hide a part.'
    : !refuses && ['ACLs may hide a part of this. ', tokenButton('Enter a token…')]));
}

function tell(facts) {
  const { answers, since, leader, contact, refuses, unknown, hasToken } = facts;
  const status = answers ? (leader ? 'live' : 'no leader') : 'no answer';
  draw(document.querySelector('#agent'),
    self && [name(self.NodeName), h('span', { class: 'quiet' }, ` ${plain(self.Datacenter)} `)],
    h('span', { class: `state ${answers && leader ? 'passing' : 'critical'}` }, status),
    hasToken && [' ', tokenButton('Token…')]);
  tellPart(facts);
  const trouble = document.querySelector('#trouble');
  if (!answers) {
    const time = new Date(since).toLocaleTimeString('en-GB');
    draw(trouble, h('p', null, `The agent has not answered since ${time}. `,
      'This page shows what it knew then, and goes on when the agent is back.'));
  } else if (!leader) {
    draw(trouble,
      h('p', null, 'The cluster has no leader: nothing can be written, and this page shows the copy of its agent',
        // Not read out each time that it changes.
        contact < AGE_MAX && h('span', { 'aria-live': 'off' }, `, which is ${span(contact / 1000)} old`),
        '. On one of the machines, this says what to do:'),
      command('corediscover doctor'));
  } else if (hasToken && unknown) {
    draw(trouble, h('p', null, 'The cluster does not know this token. ', tokenButton('Enter another token…')));
  } else if (refuses && !hasToken) {
    draw(trouble, h('p', null, 'The agent has ACLs, and does not show everything to everybody. ',
      tokenButton('Enter a token…')));
  } else draw(trouble);
}

async function introduce() {
  try {
    self = (await ask('/v1/agent/self')).data.Config;
  } catch {
    // The next change of the connection asks again.
  }
  tell(connection);
}

connection.changed = facts => {
  tell(facts);
  if (facts.answers && !self) introduce();
};
addEventListener('hashchange', () => open(false));
// As a link it would lead to another view: the address after the # names the view.
document.querySelector('.skip').addEventListener('click', event => {
  event.preventDefault();
  main.focus();
});
open(true);
introduce();
