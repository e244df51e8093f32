// The gossip view: the cluster's members and their states.

import { follow } from './api.js';
import { draw, h } from './dom.js';
import { list } from './list.js';
import { count, link, name, number, refusal, socket, state } from './words.js';

/** The poll interval. The members endpoint does not support blocking queries. */
const EVERY_MS = 2000;
const STATES = { 1: ['passing', 'alive'], 2: ['warning', 'leaving'], 3: ['quiet', 'left'], 4: ['critical', 'failed'] };
const ORDER = [4, 2, 1, 3];

/** Estimates the round-trip time between two network coordinates, in seconds. */
function roundTrip(a, b) {
  const far = Math.hypot(...a.Vec.map((value, at) => value - b.Vec[at])) + a.Height + b.Height;
  const adjusted = far + a.Adjustment + b.Adjustment;
  return adjusted > 0 ? adjusted : far;
}

export function gossip(main) {
  const said = h('p', { class: 'quiet', role: 'status' });
  const others = h('div');
  const cells = member => [
    [state(...STATES[member.Status] ?? ['quiet', 'unknown'], true), link('node', member.Name)],
    (STATES[member.Status] ?? ['', 'unknown'])[1],
    name(socket(member.Addr, member.Port)),
    member.Tags.role === 'consul' ? 'server' : 'client',
    member.away === undefined ? '–' : `${(member.away * 1000).toFixed(1)} ms`,
    name(member.Tags.protocol ?? '1'),
  ];
  const columns = [
    ['Member'], ['State', 'short'], ['Address', 'wide'], ['Role', 'short wide'], ['Round trip', 'short'],
    ['Protocol', 'short wide'],
  ];
  const table = list('Members', columns, cells, member => member.Name);
  main.append(h('h1', null, 'Gossip'), said, others, table.table);

  const stop = follow(async (_, get) => {
    const [members, self, coordinates, clusters] = await Promise.all(
      ['/v1/agent/members', '/v1/agent/self', '/v1/coordinate/nodes', '/v1/agent/other-clusters'].map(url => get(url)));
    const places = new Map(coordinates.map(({ Node, Coord }) => [Node, Coord]));
    const here = places.get(self.Config.NodeName);
    for (const member of members) {
      const there = places.get(member.Name);
      if (here && there && member.Name !== self.Config.NodeName) member.away = roundTrip(here, there);
    }
    return { members, clusters };
  }, ({ members, clusters }) => {
    const alive = members.filter(member => member.Status === 1).length;
    draw(said, `${number(alive)} of ${count(members.length, 'member')} alive`);
    draw(others, clusters.length > 0 && h('p', { class: 'error' },
      'This agent is configured to join machines that belong to another cluster. ',
      h('code', null, 'corediscover doctor'), ' lists them and suggests a fix.'));
    members.sort((a, b) => ORDER.indexOf(a.Status) - ORDER.indexOf(b.Status) || (a.Name < b.Name ? -1 : 1));
    table.show(members);
  }, { every: EVERY_MS, failed: error => draw(others, refusal(error)) });
  return () => { stop(); table.close(); };
}
