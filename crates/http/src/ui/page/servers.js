// The parts of views that describe the servers: the Raft leader, replication lag, and server replacements.

import { connection } from './api.js';
import { isSilent } from './cluster.js';
import { h } from './dom.js';
import { command, count, facts, link, name, number, span, state } from './words.js';

const MODE = {
  auto: after => `A server that is dead for ${after} is replaced by a client.`,
  propose: after => `A replacement is proposed for a server that is dead for ${after}.`,
  off: () => 'Dead servers are not replaced.',
};

const COLUMNS = [
  ['Server'], ['State'], ['Role'], ['Entries behind', 'amount'], ['Last contact', 'amount wide'], ['Address', 'wide'],
];

/** Without `operator:read`, the API does not report which servers are learners, so every server is counted as a voter. */
const voters = ({ servers }) => servers.filter(server => server.Voter !== false);

/** Names a server by its address if ACLs hide its name. */
export const serverLink = server => (server.Node ? link('machine', server.Node) : name(server.Address));

export function lastContact({ Leader, LastContactMs: ms }) {
  if (Leader || ms === undefined) return undefined;
  if (ms === null) return 'never';
  return ms < 1000 ? `${ms} ms ago` : `${span(ms / 1000)} ago`;
}

export function entriesBehind(server, { report, servers }) {
  if (!report || server.LastIndex === null) return undefined;
  return number(Math.max(...servers.map(other => other.LastIndex ?? 0)) - server.LastIndex);
}

/** A server's state and its label, from the leader's report or else from gossip. */
export function serverState(server, { raft, machines }) {
  if (!raft.report) {
    const gossip = machines.find(machine => machine.server === server)?.gossip;
    if (!gossip) return ['quiet', 'unknown'];
    return [gossip === 'alive' ? 'passing' : 'critical', gossip];
  }
  if (!server.Up) return ['critical', server.DeadForSeconds ? `dead for ${span(server.DeadForSeconds)}` : 'dead'];
  return isSilent(server) ? ['warning', 'no contact'] : ['passing', 'up'];
}

function tolerance(raft) {
  const spare = raft.health.FailureTolerance;
  if (spare > 0) return count(spare, 'server');
  return state('warning', voters(raft).length > 1 ? 'none: one more failure stops all writes' : 'none: there is only one server');
}

export function raftFacts(raft) {
  const { servers, report, health } = raft;
  const leader = servers.find(server => server.Leader);
  const amount = voters(raft).length;
  return facts([
    ['Leader', leader ? serverLink(leader) : state('critical', 'none')],
    report
      ? ['Voters', `${number(amount)} of ${number(report.Wanted)} desired`]
      : ['Servers', amount > 1 && `${number(amount)}, of which ${number(Math.floor(amount / 2) + 1)} must reach each other`],
    health && ['Failure tolerance', tolerance(raft)],
    health && ['Term', number(Math.max(0, ...Object.values(health.Servers).map(server => server.LastTerm)))],
  ]);
}

/** Explains why a failed machine can have healthy instances. */
export const outdated = () => !connection.leader && h('p', { class: 'now' },
  'Services, instances and checks are shown as they were under the last leader, even on machines that have failed since.');

/** Renders the notices about the cluster that an operator may have to act on. */
export function notices({ nodes, raft, otherClusters }) {
  const { Wanted, Pending, Proposal, Reason } = raft.report ?? {};
  return [
    nodes.length > 0 && outdated(),
    otherClusters.length > 0 && h('p', { class: 'now' },
      'This agent is configured to join machines that belong to another cluster. ',
      h('code', null, 'corediscover doctor'), ' lists them and suggests a fix.'),
    Pending && h('p', { class: 'now' },
      state('warning', 'In progress'), ' ', link('machine', Pending.Node), ` is becoming a server: ${Pending.Purpose}.`),
    Proposal && h('div', { class: 'now' },
      h('p', null, state('warning', 'Proposed'), ' ', link('machine', Proposal.New), ' to replace ',
        link('machine', Proposal.Old), '. To apply this, run:'),
      command('corediscover operator servers replace')),
    !Pending && voters(raft).length < Wanted && Reason && h('p', { class: 'now' }, state('warning', 'Too few servers'), ` ${Reason}`),
  ];
}

const replacements = ({ Mode, ReplaceAfter, Last }) => [
  h('h2', null, 'Replacements'),
  h('p', null, MODE[Mode]?.(ReplaceAfter) ?? `Mode ${Mode}.`),
  Last && h('p', null, 'Last: ', link('machine', Last.New),
    ` became a server on ${new Date(Last.At).toLocaleString('en-GB')}: ${Last.Purpose}.`),
];

/** Renders a table of `servers`, and the cluster's replacements. */
export function replication(servers, cluster) {
  const { raft } = cluster;
  const row = server => h('tr', { 'data-key': server.RaftID ?? server.Address },
    h('th', { scope: 'row' }, serverLink(server)),
    h('td', null, state(...serverState(server, cluster))),
    h('td', null, server.Leader ? h('b', null, 'leader') : { true: 'voter', false: 'learner' }[server.Voter] ?? 'server'),
    h('td', { class: 'amount' }, entriesBehind(server, raft) ?? '–'),
    h('td', { class: 'amount wide' }, lastContact(server) ?? '–'),
    h('td', { class: 'wide' }, name(server.Address)));
  const head = COLUMNS.map(([title, kind]) => h('th', { scope: 'col', class: kind }, title));
  return [
    h('table', { class: 'servers', 'aria-label': 'Servers' },
      h('thead', null, h('tr', null, head)), h('tbody', null, servers.map(row))),
    raft.report ? replacements(raft.report) : h('p', { class: 'quiet' }, raft.error.status === 403
      ? ['Replication and replacements need a token with ', h('code', null, 'operator:read'), '.']
      : raft.error.message),
  ];
}
