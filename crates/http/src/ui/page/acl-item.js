// The view of a single token, policy or role.

import {
  LIST_MS, POLICY, ROLE, TOKEN, breadcrumb, byTitle, grant, grantsOf, guarded, idOf, isBuiltIn, noSuch, originOf, readRow, rowLink,
  titleOf, urlOf, withoutSecret,
} from './acl.js';
import { explainer } from './acl-explain.js';
import { ask, connection, follow } from './api.js';
import { confirmed } from './dialog.js';
import { draw, h } from './dom.js';
import { shortened } from './list.js';
import { count, facts, name, place, plain, refusal } from './words.js';

const USERS_SHOWN = 10;

const moment = time => new Date(time).toLocaleString('en-GB', { dateStyle: 'medium', timeStyle: 'short' });

function permissions(row) {
  const grants = grantsOf(row);
  return [
    h('h2', null, 'Permissions'),
    grants.length > 0
      ? h('ul', { class: 'entries' }, grants.map(found => h('li', null, grant(found))))
      : h('p', { class: 'quiet' }, 'It has no policies or identities.'),
  ];
}

const describe = row => row.Description && h('p', { class: 'described' }, plain(row.Description));

const DETAILS = {
  token: token => [
    isBuiltIn(token) && h('p', null, 'This token applies to requests that have no token.'),
    originOf(token) === 'machine' && h('p', null, 'An agent manages this token for its machine.',
      token.Roles && ' To give it more permissions, add a policy to its role.'),
    facts([
      ['Accessor ID', name(token.AccessorID)],
      ['Created', moment(token.CreateTime)],
      ['Expires', token.ExpirationTime ? moment(token.ExpirationTime) : 'never'],
      ['Auth method', token.AuthMethod && name(token.AuthMethod)],
      ['Scope', token.Local && 'this datacenter'],
    ]),
    permissions(token),
  ],
  policy: policy => [
    describe(policy),
    facts([['ID', name(policy.ID)], ['Datacenters', policy.Datacenters?.map(plain).join(', ') ?? 'all']]),
    h('h2', null, 'Rules'),
    policy.Rules.trim()
      ? h('pre', { class: 'rules', tabindex: '0', 'aria-label': 'Rules' },
        policy.Rules.trimEnd().split(/\r\n?|\n/).map(line => h('span', null, line, '\n')))
      : h('p', { class: 'quiet' }, 'It has no rules.'),
  ],
  role: role => [describe(role), facts([['ID', name(role.ID)]]), permissions(role)],
};

/** Creates the section with a token's secret. The secret is in the page only while the user wants to see it. */
function secretSection(id) {
  const body = h('div', { class: 'bar', role: 'status' });
  const withSecret = use => async () => {
    try {
      await use((await ask(urlOf(TOKEN, id), { isTokenLookup: true })).data.SecretID);
    } catch (error) {
      render(undefined, refusal(error, 'The secret is not available: '));
    }
  };
  async function copy(secret) {
    await navigator.clipboard.writeText(secret);
    render(undefined, h('span', { class: 'done' }, 'Copied.'));
  }
  function render(secret, notice) {
    draw(body,
      h('button', { type: 'button', onclick: secret ? () => render() : withSecret(render) }, secret ? 'Hide secret' : 'Show secret'),
      // Browsers offer the clipboard only over HTTPS and on loopback addresses.
      navigator.clipboard && h('button', { type: 'button', onclick: withSecret(copy) }, 'Copy secret'),
      secret && h('code', { class: 'secret' }, secret), notice);
  }
  render();
  return h('section', null, h('h2', null, 'Secret'), body);
}

/** Reads the roles and tokens that link directly to a policy or role. Regular tokens come first. */
async function readUsers(wait, get, kind, id) {
  const tokens = (await wait(`/v1/acl/tokens?${new URLSearchParams({ [kind.one]: id })}`)).map(withoutSecret);
  const roles = kind === POLICY ? await get(`/v1/acl/roles?${new URLSearchParams({ policy: id })}`) : [];
  return { roles: roles.sort(byTitle), tokens: tokens.sort((a, b) => originOf(a).localeCompare(originOf(b)) || byTitle(a, b)) };
}

const countUsers = ({ roles, tokens }) =>
  [roles.length > 0 && count(roles.length, 'role'), tokens.length > 0 && count(tokens.length, 'token')].filter(Boolean).join(' and ');

function usedBy(users, shorten) {
  const all = [...users.roles.map(role => [ROLE, role]), ...users.tokens.map(token => [TOKEN, token])];
  if (all.length === 0) return [h('h2', null, 'Used by'), h('p', { class: 'quiet' }, 'Nothing links to it.')];
  return [
    h('h2', null, `Used by ${countUsers(users)}`),
    shorten('entries', all, ([kind, row]) =>
      h('li', null, h('span', null, h('span', { class: 'quiet' }, `${kind.one} `), rowLink(kind, row)))),
  ];
}

/** Describes what the deletion of a row does. */
function consequence(kind, row, users) {
  if (kind !== TOKEN) {
    const affected = users ? countUsers(users) : 'everything that links to it';
    return `${affected ? `Its rules will no longer apply to ${affected}.` : 'Nothing links to it.'} This cannot be undone.`;
  }
  return originOf(row) === 'machine'
    ? 'Its secret will stop working, and the machine’s agent will create a new token.'
    : 'Programs that use its secret will be denied access. This cannot be undone.';
}

function item(main, kind, id, mayWrite) {
  let row, users;
  const head = h('div', { class: 'bar heading' }, h('h1', null, name(id)));
  const problem = h('div');
  const said = h('div', { role: 'alert' });
  const body = h('div');
  const usage = h('section');
  const explanation = kind === TOKEN ? explainer(id) : undefined;
  const below = h('div', { hidden: true },
    kind === TOKEN ? [mayWrite && !isBuiltIn({ AccessorID: id }) && secretSection(id), explanation.section] : usage);
  const showUsers = () => draw(usage, usedBy(users, shorten));
  const shorten = shortened(showUsers, USERS_SHOWN);
  main.append(breadcrumb(kind), head, problem, said, h('div', { class: 'sheet' }, body, below));

  async function remove() {
    if (!await confirmed(`Delete the ${kind.one} ${plain(titleOf(row))}?`, consequence(kind, row, users), 'Delete')) return;
    try {
      await ask(urlOf(kind, id), { method: 'DELETE' });
      location.hash = place(kind.all);
    } catch (error) {
      draw(said, refusal(error, 'Not deleted: '));
    }
  }

  function show(found) {
    row = found;
    below.hidden = !row;
    draw(problem);
    draw(body, row ? DETAILS[kind.one](row) : noSuch(kind));
    draw(head, h('h1', null, row && kind === TOKEN ? plain(titleOf(row)) : name(row?.Name ?? id)),
      row && mayWrite && h('div', { class: 'buttons' },
        h('a', { class: 'button', href: place(`edit-${kind.one}`, idOf(row)) }, 'Edit'),
        !row.AuthMethod && h('a', { class: 'button', href: place(`new-${kind.one}`, idOf(row)) }, 'Clone'),
        !isBuiltIn(row) && h('button', { type: 'button', class: 'danger', onclick: remove }, 'Delete…')));
    if (row) document.title = `${plain(titleOf(row))} · ${kind.title} · corediscover`;
  }

  const stops = [
    follow(wait => readRow(wait, kind, id), show, { failed: error => draw(problem, refusal(error)) }),
    explanation?.close ?? follow((wait, get) => readUsers(wait, get, kind, id), found => { users = found; showUsers(); },
      { every: LIST_MS, failed: error => draw(usage, refusal(error)) }),
  ];
  return () => stops.forEach(stop => stop());
}

/** The view of the user's own token, which needs no permission. */
function ownToken(main) {
  const body = h('div', null, !connection.hasToken
    && h('p', null, 'You have not entered a token, so the agent’s default token or the anonymous token applies.'));
  const explanation = explainer('self');
  main.append(breadcrumb(TOKEN), h('h1', null, 'Your token'), h('div', { class: 'sheet' }, body, explanation.section));
  if (!connection.hasToken) return explanation.close;
  const stop = follow(wait => readRow(wait, TOKEN, 'self'),
    token => draw(body, token ? [describe(token), DETAILS.token(token)] : noSuch(TOKEN)),
    { failed: error => draw(body, refusal(error)) });
  return () => { stop(); explanation.close(); };
}

/**
 * Returns the view of a single row of one kind.
 * @param {import('./acl.js').Kind} kind
 */
export const aclItem = kind => (main, id = '') => (kind === TOKEN && id === 'self'
  ? guarded(main, 'Your token', 'none', () => ownToken(main))
  : guarded(main, kind.title, 'read', rights => item(main, kind, id, rights === 'write')));
