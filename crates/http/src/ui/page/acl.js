// The parts that the views of tokens, policies and roles share: the check of the user's permissions, names and links.

import { ask, connection, follow, path, readSecurity } from './api.js';
import { draw, h } from './dom.js';
import { command, link, name, place, plain, refusal } from './words.js';

/**
 * A token, policy or role, with the fields of the HTTP API.
 * @typedef {Record<string, any>} Row
 */

/**
 * @typedef {object} Kind
 * @property {string} one The singular, which is also the name of the view and of the API path of one row.
 * @property {string} all The plural, which is also the name of the list's view and API path.
 * @property {string} title
 */

/**
 * The access that the user's token has to ACLs. It is `off` if ACLs are disabled.
 * @typedef {'off' | 'none' | 'read' | 'write'} Rights
 */

/** @type {Kind} */
export const TOKEN = { one: 'token', all: 'tokens', title: 'Tokens' };
/** @type {Kind} */
export const POLICY = { one: 'policy', all: 'policies', title: 'Policies' };
/** @type {Kind} */
export const ROLE = { one: 'role', all: 'roles', title: 'Roles' };

/** The poll interval for the user's own permissions, which have no blocking query. */
const RIGHTS_MS = 5000;
/** Minimum interval between two reads of a list. With 10,000 tokens, a response has several megabytes. */
export const LIST_MS = 2000;
const RESERVED_ID = '00000000-0000-0000-0000-0000000000';
/** Agents give these descriptions and names to the tokens and the policy of their machine. */
const MACHINE_TOKEN = /^corediscover machine token: /;
const MACHINE_POLICY = /^corediscover-agent-[\da-f-]{36}$/;

export const idOf = row => row.AccessorID ?? row.ID;
export const titleOf = row => row.Name || row.Description.replace(MACHINE_TOKEN, '') || idOf(row);
export const urlOf = (kind, id) => path`/v1/acl/${kind.one}/${id}`;

/** Whether a row is the anonymous token or a built-in policy. These cannot be deleted. */
export const isBuiltIn = row => idOf(row)?.startsWith(RESERVED_ID) ?? false;

/** Returns `login` or `machine` for a token or policy that a program has created, and an empty string for any other. */
export function originOf(row) {
  if (row.AuthMethod) return 'login';
  return (row.AccessorID ? MACHINE_TOKEN.test(row.Description) : MACHINE_POLICY.test(row.Name)) ? 'machine' : '';
}

/** Removes a token's secret, so that no view can show it by accident. */
export const withoutSecret = ({ SecretID, ...row }) => row;

/**
 * Reads one row with `read(url, options)`.
 * @returns {Promise<Row | null>} The row without its secret, or `null` if it does not exist.
 */
export async function readRow(read, kind, id) {
  const row = await read(urlOf(kind, id), { missing: null, isTokenLookup: kind === TOKEN });
  return row && withoutSecret(row);
}

const NAMES = new Intl.Collator('en', { numeric: true });
export const byTitle = (a, b) => NAMES.compare(titleOf(a), titleOf(b));

/** A link to a row. A token has no name, so its description is the link's text. */
export const rowLink = (kind, row) => h('a',
  { class: kind === TOKEN && row.Description ? 'described' : 'name', href: place(kind.one, idOf(row)) }, plain(titleOf(row)));

/** The fields that give a token or role its permissions, each with a label and a function that names an entry. */
const GRANTS = {
  Roles: ['role', entry => entry.Name],
  Policies: ['policy', entry => entry.Name],
  ServiceIdentities: ['service identity', entry => entry.ServiceName],
  NodeIdentities: ['node identity', entry => entry.NodeName],
  TemplatedPolicies: ['templated policy', entry => [entry.TemplateName, entry.TemplateVariables?.name].filter(Boolean).join(' ')],
};
export const GRANT_FIELDS = Object.keys(GRANTS);

/**
 * Lists the roles, policies and identities of a token or role.
 * @returns {{ field: string, label: string, text: string, entry: Row }[]}
 */
export const grantsOf = row => Object.entries(GRANTS)
  .flatMap(([field, [label, textOf]]) => (row[field] ?? []).map(entry => ({ field, label, text: textOf(entry), entry })));

export function grant({ label, text, entry }) {
  const datacenters = entry.Datacenter ?? entry.Datacenters?.join(', ');
  return h('span', null, h('span', { class: 'quiet' }, `${label} `), entry.ID ? link(label, entry.ID, text) : name(text),
    datacenters && h('span', { class: 'quiet' }, ` in ${plain(datacenters)}`));
}

export const breadcrumb = kind => h('p', { class: 'path' }, h('a', { href: place(kind.all) }, kind.title));

export const noSuch = kind => h('p', null,
  `There is no such ${kind.one}. It may have ${kind === TOKEN ? 'expired or ' : ''}been deleted.`);

/** @returns {Promise<Rights>} */
async function readRights() {
  // The hint on how to get a token depends on the security mode.
  if (!connection.mode) await readSecurity();
  const body = JSON.stringify(['write', 'read'].map(Access => ({ Resource: 'acl', Access })));
  try {
    const { data } = await ask('/v1/internal/acl/authorize', { method: 'POST', body });
    return data.find(result => result.Allow)?.Access ?? 'none';
  } catch (error) {
    if (error.status === 401 && error.message === 'ACL support disabled') return 'off';
    throw error;
  }
}

const disabled = () => h('section', { class: 'beginning' },
  h('h2', null, 'ACLs are off'),
  h('p', null, 'Anyone who can reach an agent’s API may read and change everything. To list the steps that secure the cluster, run:'),
  command('corediscover fleet secure --dry-run'));

const lacking = needed => h('section', { class: 'beginning' },
  h('p', null, 'This view needs a token with ', h('code', null, `acl:${needed}`), '.',
    connection.isSecured && ' To get one, run this on any machine of the cluster:'),
  connection.isSecured && command('sudo corediscover ui-token'),
  h('div', { class: 'buttons' },
    h('button', { type: 'button', class: 'primary', onclick: () => dispatchEvent(new Event('entertoken')) }, 'Enter a token…'),
    h('a', { class: 'button', href: place('token', 'self') }, 'Check your permissions')));

/**
 * Opens a view if the user has the `needed` rights, and otherwise explains why not. The view is reopened when the rights change.
 * @param {HTMLElement} main
 * @param {string} title The heading while the view is not open.
 * @param {Rights} needed
 * @param {(rights: Rights) => () => void} open Fills `main`, and returns a function that closes the view.
 */
export function guarded(main, title, needed, open) {
  const order = ['none', 'read', 'write'];
  let current, close;
  function show(rights, error) {
    if (rights === current && !error) return;
    if (rights !== current) {
      close?.();
      main.replaceChildren();
    }
    current = rights;
    close = order.indexOf(rights) >= order.indexOf(needed) ? open(rights) : undefined;
    if (close) return;
    const reason = rights === 'off' ? disabled() : lacking(needed);
    draw(main, h('h1', null, title), error ? refusal(error) : reason,
      error && needed === 'write' && h('p', null, 'Unsaved input is kept until you reload the page.'));
  }
  // An open view reports other errors itself, and keeps its content.
  const failed = error => (!close || error.status === 403) && show(undefined, error);
  const stop = follow(readRights, show, { every: RIGHTS_MS, failed });
  return () => { stop(); close?.(); };
}
