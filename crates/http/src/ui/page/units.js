// The units view: where the scheduler runs each unit, and why it moved.

import { connection, follow } from './api.js';
import { draw, h } from './dom.js';
import { byState } from './health.js';
import { list, shortened } from './list.js';
import { filters } from './search.js';
import { clock, command, count, day, facts, link, plain, name, output, refusal, sentence, state } from './words.js';

const PATH = '/v1/scheduler/state';
const ALARMS_SHOWN = 3;
const COLUMNS = [['Unit'], ['State', 'status wide'], ['Machine'], ['Last move', 'wide']];
const HEALTH = { ready: ['passing', 'ready'], pending: ['warning', 'not ready'], failed: ['critical', 'failed'], refused: ['critical', 'refused'] };
// These strings are defined in the scheduler's `detail.rs` and `alarms.rs`.
const FINISHED = 'it has finished at once, or systemd has skipped it';
const WAITS_FOR_DATA = 'it waits for its data';
const UNHEALTHY = 'its healthcheck fails';
const LOG_PREFIX = '; last log lines: ';
const COMPARE_INSTANCES = 'corediscover fleet list-unit-files';

function stateOf(unit, copy, machine) {
  if (!copy) return unit.Desired === 'inactive' ? ['passing', 'inactive'] : ['critical', 'not placed'];
  if (machine.Presence !== 'online') return ['warning', 'unknown'];
  if (copy.Role !== 'current') return ['warning', copy.Role === 'outgoing' ? 'moving' : 'stopping'];
  if (copy.State.Health === 'failed' && copy.State.Detail.startsWith(FINISHED)) return ['passing', 'finished'];
  if (copy.State.Health === 'failed' && copy.State.Detail.startsWith(WAITS_FOR_DATA)) return ['critical', 'waiting for data'];
  if (copy.State.Health === 'failed' && copy.State.Detail.startsWith(UNHEALTHY)) return ['critical', 'unhealthy'];
  if (copy.State.Health === 'ready' && (copy.Held || !copy.UpToDate)) return ['warning', copy.Held ? 'old version' : 'changing'];
  if (copy.State.Health === 'ready' && copy.State.Phase === 'launched' && copy.State.Active === 'inactive') return ['passing', 'finished'];
  return copy.State.Health === 'ready' && unit.Desired === 'loaded' ? ['passing', 'loaded'] : HEALTH[copy.State.Health];
}

/** One row for each copy of a unit, or a single row if it has none. */
export function rowsOf(id, { Units, Machines }) {
  const copies = Object.entries(Units[id].Copies);
  return (copies.length > 0 ? copies : [['']]).map(([node, copy]) =>
    ({ id, node, detail: copy?.State.Detail, move: Units[id].Moves.at(-1), state: stateOf(Units[id], copy, Machines[node]) }));
}

const moved = ({ From, To, Reason }) => plain(`Left ${From}${To && To !== From ? ` for ${To}` : ''}: ${Reason}`);

const cells = row => [
  h('span', null, h('span', { class: 'narrow' }, state(...row.state, true)), link('unit', row.id)),
  state(...row.state),
  row.node && link('machine', row.node),
  row.move && h('span', { title: moved(row.move) }, moved(row.move)),
];

/** Renders a cause, and below it any lines from the unit's log. */
export function cause(text) {
  const [first, ...rest] = text.split(LOG_PREFIX);
  const log = rest.join(LOG_PREFIX).split(' | ').filter(Boolean).map(plain);
  return [h('p', { class: 'quiet said' }, sentence(plain(first))), log.length > 0 && output(log.join('\n'))];
}

const alarm = ({ Message, Cause, Fix }) => h('li', null,
  Fix.startsWith(COMPARE_INSTANCES) ? state('warning', 'warning') : state('critical', 'problem'), ' ', plain(Message), ':', cause(Cause),
  command(plain(Fix)));

/** Reads the scheduler's state for the overview, and resolves to `{ data }` or `{ error }`. */
export const readScheduler = async attempt => (connection.leader ? attempt(PATH) : { error: new Error('there is no leader.') });

/** Renders the result of `readScheduler`: the alarms that `status` and `doctor` also print, or why they are unknown. */
export function schedulerSummary({ data, error }, shorten) {
  if (error) {
    return h('p', { class: 'quiet' }, 'Units were not checked: ',
      error.status === 403 ? ['they need a token with ', h('code', null, 'operator:read'), '.'] : error.message);
  }
  return data.Alarms.length > 0 && h('section', { class: 'problems' },
    h('h2', null, h('a', { href: '#/units' }, `${count(data.Alarms.length, 'problem')} with units`)),
    shorten('checks ruled', data.Alarms, alarm));
}

export function units(main, _, query) {
  let overview;
  const [above, below] = [h('div'), h('div')];
  const shorten = shortened(render, ALARMS_SHOWN);
  const filter = filters('units', query, 'health', 'unit or machine', render);
  const table = list('Units', COLUMNS, cells, row => `${row.id} ${row.node}`);
  main.append(h('h1', null, 'Units'), above, filter.bar, table.table, below);

  function render() {
    if (!overview) return;
    const { Alarms, Cluster, Machines, Units } = overview;
    const all = Object.keys(Units).flatMap(id => rowsOf(id, overview)).sort((a, b) => byState(a.state[0], b.state[0]));
    const having = health => all.filter(row => !health || row.state[0] === health);
    const unused = Object.entries(Machines).filter(([, { Presence, Drain }]) => Presence !== 'online' || Drain !== 'off');
    draw(above,
      Alarms.length > 0 && h('section', { class: 'problems' }, h('h2', null, count(Alarms.length, 'problem')), shorten('checks ruled', Alarms, alarm)),
      unused.length > 0 && h('p', { class: 'quiet' }, 'These machines receive no units: ', unused.map(([node, { Presence, Drain }], at) =>
        [at > 0 && ', ', link('machine', node), ` (${Drain === 'off' ? Presence : 'drained'})`])));
    filter.show([['', 'All'], ['critical', state('critical', 'Down')], ['warning', state('warning', 'Not ready')]]
      .map(([health, label]) => [health, label, having(health).length]));
    const found = having(filter.choice).filter(row => filter.matches([row.id, row.node]));
    table.show(found);
    if (all.length > 0) draw(below, found.length === 0 && h('p', { class: 'quiet' }, 'No unit matches.'));
    else if (Cluster) draw(below, h('p', null, 'There are no units. To start one:'), command('corediscover fleet start web.service'));
    else {
      draw(below, h('p', null, 'The scheduler keeps systemd units running when machines fail. To turn it on:'),
        command('corediscover fleet up --scheduler HOST…'));
    }
  }

  const stop = follow(wait => wait(PATH), found => { overview = found; render(); }, { failed: error => draw(above, refusal(error)) });
  return () => { stop(); table.close(); };
}

const section = (title, items) => items.length > 0
  && h('section', null, h('h2', null, title), h('ul', { class: 'checks ruled' }, items.map(item => h('li', null, item))));

export function unit(main, id) {
  const body = h('div');
  main.append(h('p', { class: 'path' }, h('a', { href: '#/units' }, 'Units')), h('h1', null, name(id)), body);
  return follow(wait => wait(PATH), overview => {
    if (!Object.hasOwn(overview.Units, id)) return draw(body, h('p', null, 'There is no such unit.'));
    const { Desired, Global, Exclusive, Hash, Services, Excluded, Moves } = overview.Units[id];
    return draw(body,
      facts([
        ['Desired state', Desired],
        ['Placement', (Global && 'on every machine') || (Exclusive && 'exclusive')],
        ['Pinned to', Object.hasOwn(overview.Pins ?? {}, id) && link('machine', overview.Pins[id].Node)],
        ['Hash', name(Hash)],
        ['Services', Services.length > 0 && Services.map((service, at) => [at > 0 && ', ', link('service', service)])],
      ]),
      section('Machines', rowsOf(id, overview).map(row =>
        [state(...row.state), ' ', row.node && link('machine', row.node), row.detail && cause(row.detail)])),
      section('Excluded machines', Object.entries(Excluded ?? {}).map(([node, reason]) => [link('machine', node), `: ${plain(reason)}`])),
      section('Moves', Moves.toReversed().map(move => {
        const time = new Date(move.Time * 1000);
        return [moved(move), h('p', { class: 'quiet said' }, `${day(time)}, ${clock(time)}`)];
      })));
  }, { failed: error => draw(body, refusal(error)) });
}
