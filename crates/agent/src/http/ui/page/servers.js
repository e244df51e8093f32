// The servers view: the Raft leader, replication lag, and server replacements.

import { follow } from './api.js';
import { draw, h } from './dom.js';
import { command, count, facts, link, name, number, refusal, span, state } from './words.js';

/** The poll interval. The leader's report does not support blocking queries. */
const EVERY_MS = 1500;
/** A server counts as not responding after this long without contact. Heartbeats come several times a second. */
const CONTACT_MS_MAX = 10_000;
const NONE_TO_SPARE = 'none: one more failure stops all writes';
const MODE = {
  auto: after => `A server that is dead for ${after} is replaced by a client.`,
  propose: after => `A replacement is proposed for a server that is dead for ${after}.`,
  off: () => 'Dead servers are not replaced.',
};

const COLUMNS = [
  ['Server'], ['Role'], ['State'], ['Entries behind', 'amount'], ['Last contact', 'amount wide'], ['Address', 'wide'],
];

const heard = ({ Leader, LastContactMs: ms }) => {
  if (Leader) return '–';
  if (ms === null || ms === undefined) return 'never';
  return ms < 1000 ? `${ms} ms ago` : `${span(ms / 1000)} ago`;
};

function stateOf({ Leader, Up, LastContactMs, DeadForSeconds }) {
  if (!Up) return state('critical', DeadForSeconds ? `dead for ${span(DeadForSeconds)}` : 'dead');
  if (!Leader && !(LastContactMs <= CONTACT_MS_MAX)) return state('warning', 'not responding');
  return state('passing', 'up');
}

function table(servers) {
  const last = Math.max(...servers.map(server => server.LastIndex ?? 0));
  const lag = server => (server.LastIndex === null ? '–' : number(last - server.LastIndex));
  const row = server => h('tr', { 'data-key': server.RaftID },
    h('th', { scope: 'row' }, link('node', server.Node)),
    h('td', null, server.Leader ? h('b', null, 'leader') : (server.Voter ? 'voter' : 'learner')),
    h('td', null, stateOf(server)),
    h('td', { class: 'amount' }, lag(server)),
    h('td', { class: 'amount wide' }, heard(server)),
    h('td', { class: 'wide' }, name(server.Address)));
  const head = COLUMNS.map(([title, kind]) => h('th', { scope: 'col', class: kind }, title));
  return h('table', { 'aria-label': 'Servers' },
    h('thead', null, h('tr', null, head)), h('tbody', null, servers.map(row)));
}

function changes({ Mode, ReplaceAfter, Wanted, Servers, Pending, Proposal, Last, Reason }) {
  const voters = Servers.filter(server => server.Voter).length;
  return [
    h('h2', null, 'Replacements'),
    h('p', null, MODE[Mode]?.(ReplaceAfter) ?? `Mode ${Mode}.`),
    Pending && h('p', { class: 'now' },
      state('warning', 'In progress'), ' ', link('node', Pending.Node), ` is becoming a server: ${Pending.Purpose}.`),
    Proposal && h('div', { class: 'now' },
      h('p', null, state('warning', 'Proposed'), ' ', link('node', Proposal.New), ' to replace ',
        link('node', Proposal.Old), '. To apply this, run:'),
      command('corediscover operator servers replace')),
    !Pending && voters < Wanted && Reason && h('p', { class: 'now' }, state('warning', 'Not possible'), ` ${Reason}`),
    Last && h('p', null, 'Last: ', link('node', Last.New),
      ` became a server on ${new Date(Last.At).toLocaleString('en-GB')}: ${Last.Purpose}.`),
  ];
}

export function servers(main) {
  const body = h('div');
  main.append(h('h1', null, 'Servers'), body);
  const fresh = async get => {
    const [report, health] = await Promise.all([get('/v1/operator/servers'), get('/v1/operator/autopilot/state')]);
    return { report, health };
  };
  return follow(async (_, get) => {
    try {
      return await fresh(get);
    } catch (error) {
      // Without a leader, this agent can still list the servers.
      return { error, known: await get('/v1/operator/raft/configuration') };
    }
  }, ({ report, health, error, known }) => {
    if (error) {
      const majority = Math.floor(known.Servers.length / 2) + 1;
      draw(body, refusal(error),
        h('p', null, `${count(known.Servers.length, 'server')}, of which ${number(majority)} must reach each other:`),
        h('ul', null, known.Servers.map(server => h('li', null, link('node', server.Node), ' ', name(server.Address)))));
      return;
    }
    const leader = report.Servers.find(server => server.Leader);
    const voters = report.Servers.filter(server => server.Voter).length;
    const spare = health.FailureTolerance;
    draw(body,
      facts([
        ['Leader', leader && link('node', leader.Node)],
        ['Term', number(health.Servers[Object.keys(health.Servers)[0]]?.LastTerm ?? 0)],
        ['Voters', `${number(voters)} of ${number(report.Wanted)} desired`],
        ['Failure tolerance', spare > 0 ? number(spare) : state('warning', voters > 1 ? NONE_TO_SPARE : 'none: there is only one server')],
      ]),
      table(report.Servers),
      changes(report));
  }, { every: EVERY_MS, failed: error => draw(body, refusal(error)) });
}
