// The node views: all nodes in the catalog, and a single node with its services and checks.

import { follow, path } from './api.js';
import { draw, h } from './dom.js';
import { list } from './list.js';
import { checks, count, facts, link, name, number, refusal, state, tags, worst, worstFirst } from './words.js';

/** Whether a check belongs to the node itself rather than to a service. */
const ofNode = check => !check.ServiceID;

export function nodes(main) {
  const said = h('p', { class: 'quiet', role: 'status' });
  const cells = node => [
    [state(node.health, node.health, true), link('node', node.Node)],
    name(node.Address),
    number(node.services),
    node.trouble && name(node.trouble),
  ];
  const columns = [['Node'], ['Address', 'middle'], ['Services', 'short'], ['Failing checks', 'wide']];
  const table = list('Nodes', columns, cells, node => node.Node);
  main.append(h('h1', null, 'Nodes'), said, table.table);

  const stop = follow(async (wait, get) => {
    // This endpoint's index also increases with every node and check change.
    const services = await wait('/v1/internal/ui/services');
    const [critical, warning, nodes] = await Promise.all(
      ['/v1/health/state/critical', '/v1/health/state/warning', '/v1/catalog/nodes'].map(url => get(url)));
    return { failing: Map.groupBy([...critical, ...warning].filter(ofNode), check => check.Node), nodes, services };
  }, ({ failing, nodes, services }) => {
    const amounts = new Map();
    for (const service of services) for (const node of service.Nodes) amounts.set(node, (amounts.get(node) ?? 0) + 1);
    const rows = nodes.map(node => {
      const found = failing.get(node.Node) ?? [];
      const trouble = found.map(check => check.Name || check.CheckID).join(', ');
      return { ...node, health: worst(found), trouble, services: amounts.get(node.Node) ?? 0 };
    });
    const [healthy, others] = [true, false].map(wanted => rows.filter(row => (row.health === 'passing') === wanted));
    draw(said, `${number(healthy.length)} of ${count(rows.length, 'node')} healthy`);
    table.show([...others, ...healthy]);
  }, { failed: error => draw(said, h('span', { class: 'error' }, error.message)) });
  return () => { stop(); table.close(); };
}

export function node(main, item) {
  const body = h('div');
  main.append(h('p', { class: 'path' }, h('a', { href: '#/nodes' }, 'Nodes')), h('h1', null, name(item)), body);
  // This endpoint's index increases with both service and check changes.
  return follow(wait => wait(path`/v1/internal/ui/node/${item}`, { missing: null }), found => {
    if (!found) {
      draw(body, h('p', null, 'The catalog has no node with this name. ',
        h('a', { href: '#/gossip' }, 'Gossip'), ' shows machines that have left.'));
      return;
    }
    const { Services: services, Checks: own } = found;
    const checksOf = service => own.filter(check => check.ServiceID === service.ID);
    const meta = Object.entries(found.Meta ?? {}).filter(([, value]) => value);
    draw(body,
      facts([
        ['State', state(worst(own.filter(ofNode)))],
        ['Address', name(found.Address)],
        ['ID', found.ID && name(found.ID)],
        ...meta.map(([key, value]) => [name(key), name(value)]),
      ]),
      checks(own.filter(ofNode)),
      h('h2', null, `${count(services.length, 'service')}`),
      h('ul', { class: 'cards' }, worstFirst(services, checksOf).map(service => {
        const of = checksOf(service);
        return h('li', { 'data-key': service.ID, class: 'card' },
          h('h3', null, state(worst(of)), ' ', link('service', service.Service)),
          facts([
            ['Instance', name(service.ID)],
            ['Port', service.Port > 0 && String(service.Port)],
            ['Tags', service.Tags?.length > 0 && tags(service.Tags)],
          ]),
          checks(of));
      })));
  }, { failed: error => draw(body, refusal(error)) });
}
