// The sessions view: sessions and the KV locks that they hold.

import { ask, connection, follow, path } from './api.js';
import { confirmed } from './dialog.js';
import { draw, h } from './dom.js';
import { command, count, facts, hidden, link, name, plain, span } from './words.js';

const needed = ({ NodeChecks, ServiceChecks, Checks }) =>
  [...NodeChecks ?? [], ...(ServiceChecks ?? []).map(check => check.ID), ...Checks ?? []];

export function sessions(main, item) {
  const said = h('p', { role: 'status', class: 'quiet' });
  const error = h('p', { role: 'alert', class: 'error' });
  const body = h('div');
  main.append(item ? h('p', { class: 'path' }, h('a', { href: '#/sessions' }, 'Sessions')) : '',
    h('h1', null, item ? name(item) : 'Sessions'), said, error, body);

  async function end(session) {
    const detail = session.Behavior === 'delete'
      ? 'The keys that it has locked will be deleted.'
      : 'Its locks will be released. The program that holds them may keep running.';
    if (!await confirmed(`End the session ${plain(session.Name || session.ID)}?`, detail, 'End session')) return;
    try {
      await ask(path`/v1/session/destroy/${session.ID}`, { method: 'PUT' });
    } catch (refusal) {
      draw(error, `Could not end the session: ${refusal.message}`);
    }
  }

  const card = (session, locks) => h('li', { 'data-key': session.ID, class: 'card' },
    h('h2', null, name(session.Name || session.ID)),
    facts([
      ['Holds', locks.length > 0 ? locks.map((lock, at) => [at > 0 && ', ', link('key', lock.Key)]) : 'no lock'],
      ['Machine', link('machine', session.Node)],
      ['ID', name(session.ID)],
      ['TTL', session.TTL && name(session.TTL)],
      ['Required checks', needed(session).map((check, at) => [at > 0 && ', ', name(check)])],
      ['When it ends', session.Behavior === 'delete' ? 'its keys are deleted' : 'its keys are released'],
      ['Lock delay', session.LockDelay > 0 && span(session.LockDelay / 1e9)],
    ]),
    h('div', null, h('button', { type: 'button', class: 'danger', onclick: () => end(session) }, 'End session…')));

  let locks, found;
  function render() {
    if (!locks || !found) return;
    const shown = item ? found.filter(session => session.ID === item) : found;
    draw(error);
    const held = [...locks.values()].flat().length;
    draw(said, !item && shown.length > 0 && `${count(found.length, 'session')}, ${count(held, 'lock')}`);
    const cards = shown.map(session => card(session, locks.get(session.ID) ?? []));
    if (shown.length > 0) draw(body, h('ul', { class: 'cards' }, cards));
    else if (item) draw(body, h('p', null, 'This session has ended.'));
    else if (connection.hides) draw(body, hidden('sessions'));
    else {
      draw(body, h('section', { class: 'beginning' }, h('h2', null, 'There are no sessions'),
        h('p', null, 'A session holds locks on keys, so that only one program at a time performs a task. ',
          'To run a command on only one machine at a time:'),
        command('corediscover lock jobs/backup ./backup.sh')));
    }
  }

  const failed = refusal => draw(error, refusal.message);
  // Sessions and locks change independently and have separate indexes, so each needs its own blocking query.
  const stops = [
    follow(wait => wait('/v1/session/locks'), rows => { locks = Map.groupBy(rows, lock => lock.Session); render(); }, { failed }),
    follow(wait => wait('/v1/session/list'), rows => { found = rows; render(); }, { failed }),
  ];
  return () => stops.forEach(stop => stop());
}
