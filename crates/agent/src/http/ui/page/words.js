// Formatting of names, states and times, shared by all views.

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

const WORST = ['passing', 'warning', 'critical'];

/** The state of an instance or node: the worst of its checks. Maintenance is a critical check, but is reported by name. */
export function worst(checks) {
  if (checks.some(({ CheckID }) => CheckID === '_node_maintenance' || CheckID.startsWith('_service_maintenance:'))) {
    return 'maintenance';
  }
  return WORST[Math.max(0, ...checks.map(({ Status }) => WORST.indexOf(Status)))];
}

const RANK = ['critical', 'maintenance', 'warning', 'passing'];

/** Sorts a list with the worst state first. `checksOf` returns the checks of an item. */
export function worstFirst(list, checksOf) {
  const rank = item => RANK.indexOf(worst(checksOf(item)));
  return list.toSorted((a, b) => rank(a) - rank(b));
}

/** Renders failing checks with their notes and output, and passing checks in a collapsed section. */
export function checks(list) {
  const failing = worstFirst(list.filter(({ Status }) => Status !== 'passing'), check => [check]);
  const passing = list.filter(({ Status }) => Status === 'passing');
  const row = check => h('li', { 'data-key': `${check.Node} ${check.CheckID}` },
    state(check.Status), ' ', name(check.Name || check.CheckID),
    check.Type && h('span', { class: 'quiet' }, ` ${check.Type}${check.Interval ? ` every ${check.Interval}` : ''}`),
    check.Notes && h('p', { class: 'quiet' }, check.Notes),
    check.Output && h('pre', { tabindex: '0', 'aria-label': 'Output' }, check.Output));
  return [
    failing.length > 0 && h('ul', { class: 'checks' }, failing.map(row)),
    passing.length > 0 && h('details', { class: 'checks' },
      h('summary', null, state('passing', `${count(passing.length, 'check')} ${passing.length === 1 ? 'passes' : 'pass'}`)),
      h('ul', null, passing.map(row))),
  ];
}

/** Renders name-value pairs as a definition list. */
export const facts = pairs => h('dl', { class: 'facts' }, pairs.filter(pair => pair && pair[1])
  .map(([term, ...values]) => h('div', null, h('dt', null, term), h('dd', null, values))));

/** Renders an error message from the agent. */
export const refusal = (error, before = '') => h('p', { class: 'error' }, before, error.message);

/** Shown instead of the getting-started hints when ACLs may be the reason that a list is empty. */
export const hidden = what => h('p', null, `There are no ${what} that you have permission to see.`);

/** Renders a shell command on its own line. */
export const command = text => h('pre', { class: 'command', tabindex: '0', 'aria-label': 'Command' }, text);
