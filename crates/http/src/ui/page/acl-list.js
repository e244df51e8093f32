// The lists of tokens, policies and roles.

import { LIST_MS, POLICY, ROLE, TOKEN, byTitle, grant, grantsOf, guarded, idOf, originOf, rowLink, withoutSecret } from './acl.js';
import { follow } from './api.js';
import { draw, h } from './dom.js';
import { list } from './list.js';
import { filters } from './search.js';
import { name, place, plain, refusal, span } from './words.js';

const grantsCell = row => grantsOf(row).map((found, at) => [at > 0 && ', ', grant(found)]);
const description = row => row.Description && h('span', { title: plain(row.Description) }, plain(row.Description));
const expiry = ({ ExpirationTime: time }) => (time ? `in ${span(Math.max(0, new Date(time) - Date.now()) / 1000)}` : 'never');

/** For each kind: its table, the fields that are searched, and the groups between which the user can choose. */
const LAYOUTS = {
  token: {
    columns: [['Description'], ['Accessor ID', 'short wide'], ['Permissions', 'wide'], ['Expires', 'short']],
    cells: token => [rowLink(TOKEN, token), name(token.AccessorID.slice(0, 8)), grantsCell(token), expiry(token)],
    searched: 'description, accessor ID, policy or role',
    groups: [['', 'Regular'], ['machine', 'Machine'], ['login', 'Login']],
    groupOf: originOf,
  },
  policy: {
    columns: [['Policy', 'quarter'], ['Description', 'wide'], ['Datacenters', 'status']],
    cells: policy => [rowLink(POLICY, policy), description(policy), policy.Datacenters?.map(plain).join(', ') ?? 'all'],
    searched: 'name, description or ID',
    groups: [['', 'Regular'], ['machine', 'Machine']],
    groupOf: originOf,
  },
  role: {
    columns: [['Role', 'quarter'], ['Description', 'wide'], ['Permissions']],
    cells: role => [rowLink(ROLE, role), description(role), grantsCell(role)],
    searched: 'name, description or policy',
  },
};

const textsOf = row => [idOf(row), row.Name ?? '', row.Description, row.AuthMethod ?? '', ...grantsOf(row).map(({ text }) => text)];

const tabs = current => h('ul', { class: 'tabs' },
  [TOKEN, POLICY, ROLE].map(kind =>
    h('li', null, h('a', { href: place(kind.all), 'aria-current': kind === current && 'page' }, kind.title))),
  h('li', null, h('a', { href: place('token', 'self') }, 'Your token')));

/**
 * Returns the view that lists one kind.
 * @param {import('./acl.js').Kind} kind
 */
export const aclList = kind => (main, _, query) => guarded(main, kind.title, 'read', rights => {
  const { columns, cells, searched, groups = [['', 'All']], groupOf = () => '' } = LAYOUTS[kind.one];
  let all = [];
  // A user may paste a secret into the search field, so its text stays out of the URL and the browser's history.
  const filter = filters(kind.all, query, 'show', searched, render, { isPrivate: true });
  const table = list(kind.title, columns, cells, idOf);
  const problem = h('div');
  const below = h('p', { class: 'quiet', role: 'status' });
  main.append(tabs(kind),
    h('div', { class: 'bar' }, h('h1', null, kind.title), rights === 'write'
      ? h('a', { class: 'button', href: place(`new-${kind.one}`) }, `New ${kind.one}`)
      : h('span', { class: 'quiet' }, 'Changes need ', h('code', null, 'acl:write'), '.')),
    problem, filter.bar, table.table, below);

  function render() {
    const found = Map.groupBy(all.filter(row => filter.matches(textsOf(row))), groupOf);
    const shown = found.get(filter.choice) ?? [];
    filter.show(groups.map(([group, label]) => [group, label, found.get(group)?.length ?? 0]));
    table.show(shown);
    if (all.length === 0) draw(below, `There are no ${kind.all} yet.`);
    else draw(below, shown.length === 0 && `No ${kind.one} matches${found.size > 0 ? ' in this group' : ''}.`);
  }

  const stop = follow(wait => wait(`/v1/acl/${kind.all}`), rows => {
    all = rows.map(withoutSecret).sort(byTitle);
    draw(problem);
    render();
  }, { every: LIST_MS, failed: error => draw(problem, refusal(error)) });
  return () => { stop(); table.close(); };
});
