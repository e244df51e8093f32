// Formatting of names, states and times, shared by all views.

import { datacenter } from './api.js';
import { h } from './dom.js';

/** Invisible or reordering characters: control characters, bidirectional marks and zero-width characters. */
const UNSEEN = /[\u0000-\u001f\u007f-\u009f\u00ad\u061c\u200b-\u200f\u2028-\u202e\u2060-\u2069\ufeff]/g;

/** Makes a name readable by escaping invisible characters. */
export function plain(name) {
  const code = character => character.charCodeAt(0).toString(16).toUpperCase().padStart(4, '0');
  const shown = String(name).replace(UNSEEN, found => `⟨U+${code(found)}⟩`);
  return shown.trim() === shown && shown ? shown : `“${shown}”`;
}

/** A name or an address. */
export const name = text => h('span', { class: 'name' }, plain(text));

/** The URL fragment of a view. */
export function place(view, item, query = {}) {
  const given = Object.entries(query).filter(([, value]) => value);
  const path = item === undefined ? view : `${view}/${encodeURIComponent(item).replaceAll('%2F', '/')}`;
  return `#/${path}${given.length ? `?${new URLSearchParams(given)}` : ''}`;
}

/** A link to a view, with a name as its text. */
export const link = (view, item, text = item) => h('a', { class: 'name', href: place(view, item) }, plain(text));

/**
 * Renders the state of a check, instance or node as a coloured shape with a label. With `hidden`, the label is only
 * available to screen readers.
 */
export const state = (kind, word = kind, hidden = false) =>
  h('span', { class: `state ${kind}` }, h('span', { class: hidden ? 'unseen' : null }, word));

/** An address with its port, if it has one. */
export const socket = (address, port) => (port ? `${address.includes(':') ? `[${address}]` : address}:${port}` : address);

export const tags = list => h('span', { class: 'tags' }, list.map(tag => [h('span', { class: 'tag' }, plain(tag)), ' ']));

const NUMBER = new Intl.NumberFormat('en');
export const number = value => NUMBER.format(value);

/** “1 node”, “3 nodes”. */
export const count = (value, noun, nouns = `${noun}s`) => `${number(value)} ${value === 1 ? noun : nouns}`;

/** “2 of 3”. */
export const share = (part, total) => `${number(part)} of ${number(total)}`;

const SPANS = [[86400, 'd'], [3600, 'h'], [60, 'min'], [1, 's']];

/** Formats seconds in the largest whole unit: “40 s”, “3 min”, “2 h”. */
export function span(seconds) {
  const [length, unit] = SPANS.find(([length]) => seconds >= length) ?? [1, 's'];
  return `${Math.floor(seconds / length)} ${unit}`;
}

const CLOCK = new Intl.DateTimeFormat('en-GB', { hour: '2-digit', minute: '2-digit', second: '2-digit' });
const DAY = new Intl.DateTimeFormat('en-GB', { weekday: 'long', day: 'numeric', month: 'long', year: 'numeric' });
export const clock = date => CLOCK.format(date);
export const day = date => DAY.format(date);

/** Renders a sentence from the agent, with names and commands in backticks as code. */
export const sentence = text => text.split('`').map((part, at) => (at % 2 === 1 ? h('code', null, plain(part)) : part));

/** Renders the output of a check. */
export const output = text => h('pre', { tabindex: '0', 'aria-label': 'Output' }, text);

/** Renders name-value pairs as a definition list. */
export const facts = pairs => h('dl', { class: 'facts' }, pairs.filter(pair => pair && pair[1])
  .map(([term, ...values]) => h('div', null, h('dt', null, term), h('dd', null, values))));

/** Renders an error message from the agent. `before` names a failed action. A view that only needs a token is not an error. */
export function refusal(error, before = '') {
  const needed = !before && /^Permission denied: anonymous token lacks permission '(.+?)'/.exec(error.message)?.[1];
  return needed
    ? h('p', null, 'This view needs a token with ', h('code', null, needed), '.')
    : h('p', { class: 'error' }, before, error.message);
}

/** Shown instead of the getting-started hints when ACLs may be the reason that a list is empty. */
export const hidden = what => h('p', null, `There are no ${what} that you have permission to see.`);

/** Renders a shell command on its own line. In a remote datacenter's view, it states where to run the command, unless `isLocal`. */
export const command = (text, { isLocal = false } = {}) => [
  h('pre', { class: 'command', tabindex: '0', 'aria-label': 'Command' }, text),
  datacenter.isRemote && !isLocal && h('p', null, 'Run it in datacenter ', name(datacenter.selected), '.'),
];
