// The change history view, newest first.

import { connection, datacenter, follow } from './api.js';
import { draw, h } from './dom.js';
import { search, searchBar } from './search.js';
import { clock, day, hidden, link, name, refusal, state } from './words.js';

const INSTANCE = { added: ' has a new instance on ', removed: ' lost its instance on ', changed: ' changed on ' };
const SERVER = {
  added: ' became a server',
  nominated: ' was nominated as a server',
  withdrawn: ' did not become a server',
};
/** Formats each kind of change as a sentence. */
const SENTENCES = {
  node: change => [link('machine', change.Node), change.To === 'added' ? ' joined the catalog' : ' left the catalog'],
  instance: change => [
    link('service', change.Service), INSTANCE[change.To], link('machine', change.Node),
    change.ServiceID !== change.Service && [' (', name(change.ServiceID), ')'],
  ],
  check: change => [
    name(change.Check), ' of ', change.Service && [link('service', change.Service), ' on '], link('machine', change.Node),
    ` is ${change.From === change.To ? 'still ' : ''}${change.To}`,
  ],
  server: change => [link('machine', change.Node), SERVER[change.To]],
};

const kindOf = ({ Kind, To }) => (Kind === 'check' ? To : { added: 'passing', withdrawn: 'warning' }[To] ?? 'quiet');

export const noChanges = () => (connection.hides ? hidden('changes')
  : h('p', null, `Nothing has changed since ${datacenter.isRemote ? 'the responding server' : 'this agent'} started.`));

export const changeItem = change => h('li', { 'data-key': String(change.Index) },
  h('time', { datetime: change.Time, title: day(new Date(change.Time)) }, clock(new Date(change.Time))), ' ',
  h('div', null, state(kindOf(change), change.To, true), ' ', SENTENCES[change.Kind]?.(change),
    change.Text && h('p', { class: 'quiet said' }, change.Text)));

export function changes(main) {
  let all = [];
  let wanted = '';
  const body = h('div');
  main.append(h('h1', null, 'Changes'),
    searchBar(search('Find changes by service, machine or check', 'Service, machine or check', '', text => {
      wanted = text.trim().toLowerCase();
      render();
    })),
    body);

  function render() {
    const has = text => text.toLowerCase().includes(wanted);
    const found = all.filter(change => [change.Service, change.Node, change.Check].some(has));
    const days = Map.groupBy(found.toReversed(), change => day(new Date(change.Time)));
    draw(body,
      found.length === 0 && (all.length > 0 ? h('p', null, 'No changes match your search.') : noChanges()),
      [...days].map(([title, list]) =>
        h('section', { 'data-key': title }, h('h2', null, title), h('ol', { class: 'changes' }, list.map(changeItem)))));
  }
  return follow(wait => wait('/v1/agent/history'), found => { all = found; render(); },
    { failed: error => draw(body, refusal(error)) });
}
