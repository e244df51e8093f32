// How names, states and times are written, everywhere in the page.

import { h } from './dom.js';

/** Characters that are not seen, or that change the order of others: controls, bidirectional marks, zero-width ones. */
const UNSEEN = /[\u0000-\u001f\u007f-\u009f\u00ad\u061c\u200b-\u200f\u2028-\u202e\u2060-\u2069\ufeff]/g;

/** A name as it can be read: characters that are not seen are spelled out. */
export function plain(name) {
  const code = character => character.charCodeAt(0).toString(16).toUpperCase().padStart(4, '0');
  const shown = String(name).replace(UNSEEN, found => `⟨U+${code(found)}⟩`);
  return shown.trim() === shown && shown ? shown : `“${shown}”`;
}

/** A name or an address. */
export const name = text => h('span', { class: 'name' }, plain(text));

/** The address of a view of this page. */
export function place(view, item, query = {}) {
  const given = Object.entries(query).filter(([, value]) => value);
  const path = item === undefined ? view : `${view}/${encodeURIComponent(item).replaceAll('%2F', '/')}`;
  return `#/${path}${given.length ? `?${new URLSearchParams(given)}` : ''}`;
}

/** A link to a view, with a name as its text. */
export const link = (view, item, text = item) => h('a', { class: 'name', href: place(view, item) }, plain(text));

/**
 * The state of a check, an instance or a machine: a shape in its colour, and its word. `hidden` leaves the word to screen
 * readers.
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

/** Seconds as people say them: “40 s”, “3 min”, “2 h”. */
export function span(seconds) {
  const [length, unit] = SPANS.find(([length]) => seconds >= length) ?? [1, 's'];
  return `${Math.floor(seconds / length)} ${unit}`;
}

const CLOCK = new Intl.DateTimeFormat('en-GB', { hour: '2-digit', minute: '2-digit', second: '2-digit' });
const DAY = new Intl.DateTimeFormat('en-GB', { weekday: 'long', day: 'numeric', month: 'long', year: 'numeric' });
export const clock = date => CLOCK.format(date);
export const day = date => DAY.format(date);

const WORST = ['passing', 'warning', 'critical'];

/** The state of an instance or a machine: the worst of its checks. Maintenance is a critical check, and says more. */
export function worst(checks) {
  if (checks.some(({ CheckID }) => CheckID === '_node_maintenance' || CheckID.startsWith('_service_maintenance:'))) {
    return 'maintenance';
  }
  return WORST[Math.max(0, ...checks.map(({ Status }) => WORST.indexOf(Status)))];
}

const RANK = ['critical', 'maintenance', 'warning', 'passing'];

/** A list with the worst first. `checksOf` gives the checks of an item. */
export function worstFirst(list, checksOf) {
  const rank = item => RANK.indexOf(worst(checksOf(item)));
  return list.toSorted((a, b) => rank(a) - rank(b));
}

/** Checks: the failing ones with all they say, the others behind a line that opens. */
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

/** Names and values, as a list of definitions. */
export const facts = pairs => h('dl', { class: 'facts' }, pairs.filter(pair => pair && pair[1])
  .map(([term, ...values]) => h('div', null, h('dt', null, term), h('dd', null, values))));

/** What the agent has refused, in its words. */
export const refusal = (error, before = '') => h('p', { class: 'error' }, before, error.message);

/** In place of the advice for an empty list, where ACLs may have made it so. */
export const hidden = what => h('p', null, `There are no ${what} that you may see.`);

/** A command to type, on a line of its own. */
export const command = text => h('pre', { class: 'command', tabindex: '0', 'aria-label': 'Command' }, text);
