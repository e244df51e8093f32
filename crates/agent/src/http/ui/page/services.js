// The service views: all services in the cluster, and a single service with its instances.

import { connection, follow, path } from './api.js';
import { draw, h } from './dom.js';
import { list } from './list.js';
import { search, searchBar } from './search.js';
import {
  checks, command, count, facts, hidden, link, name, number, place, refusal, socket, state, tags, worst, worstFirst,
} from './words.js';

/** A service is down if all its instances are critical, and degraded if some are not passing. */
const healthOf = ({ InstanceCount, InstancesPassing, InstancesWarning }) => {
  if (InstancesPassing === InstanceCount) return 'passing';
  return InstancesPassing + InstancesWarning === 0 ? 'critical' : 'warning';
};
const WORD = { passing: 'passing', warning: 'degraded', critical: 'down' };
const ORDER = ['critical', 'warning', 'passing'];
/** The number of node names shown in a row. The rest are counted. */
const NODES_SHOWN = 3;

function cells(service) {
  const { health, InstanceCount: all, InstancesPassing: passing } = service;
  return [
    [state(health, WORD[health], true), link('service', service.Name)],
    passing === all ? number(all) : `${number(passing)} of ${number(all)}`,
    tags(service.Tags),
    [service.Nodes.slice(0, NODES_SHOWN).map((node, at) => [at > 0 && ', ', name(node)]),
      service.Nodes.length > NODES_SHOWN && ` and ${number(service.Nodes.length - NODES_SHOWN)} more`],
  ];
}

/** Getting-started hints for an empty cluster. */
function beginning(nodes) {
  return h('section', { class: 'beginning' },
    h('h2', null, 'Nothing is registered yet'),
    h('p', null, 'On a machine that runs the registrator, a container that publishes a port becomes a service:'),
    command('docker run -d -P redis'),
    h('p', null, 'Other programs can register with their local agent:'),
    command(`curl -X PUT -d '{"Name": "web", "Port": 80}' ${new URL('../v1/agent/service/register', location)}`),
    nodes < 3 && [
      h('p', null, `The cluster has ${count(nodes, 'machine')}; with three it survives the loss of one. `,
        'To form a cluster from machines that you can reach over SSH:'),
      command('corediscover fleet --user core --accept-new up ADDRESS ADDRESS ADDRESS'),
    ]);
}

export function services(main, _, query) {
  let all = [];
  let text = query.get('find') ?? '';
  let health = query.get('health') ?? '';
  const bar = searchBar();
  const said = h('p', { class: 'quiet', role: 'status' });
  const first = h('div');
  const columns = [['Service'], ['Passing', 'short'], ['Tags', 'wide'], ['Nodes', 'wide']];
  const table = list('Services', columns, cells, service => service.Name);
  main.append(h('h1', null, 'Services'), bar, said, first, table.table);

  function choose(change) {
    ({ text = text, health = health } = change);
    history.replaceState(null, '', place('services', undefined, { find: text, health }));
    render();
  }

  function render() {
    const counts = Object.groupBy(all, service => service.health);
    const choice = (value, label, amount) => h('label', null,
      h('input', { type: 'radio', name: 'health', value, checked: health === value, onchange: () => choose({ health: value }) }),
      h('span', null, label, ' ', h('b', null, number(amount))));
    draw(bar,
      search('Find services by name, tag or node', 'Name, tag or node', text, next => choose({ text: next })),
      h('fieldset', null, h('legend', { class: 'unseen' }, 'Health'),
        choice('', 'All', all.length),
        choice('critical', state('critical', 'Down'), counts.critical?.length ?? 0),
        choice('warning', state('warning', 'Degraded'), counts.warning?.length ?? 0)));
    const wanted = text.trim().toLowerCase();
    const has = name => name.toLowerCase().includes(wanted);
    const found = all.filter(service => (!health || service.health === health)
      && (!wanted || has(service.Name) || service.Tags.some(has) || service.Nodes.some(has)));
    draw(said, found.length === all.length ? '' : `${number(found.length)} of ${count(all.length, 'service')}`);
    table.show(found);
  }

  const stop = follow(async (wait, get) => {
    const found = await wait('/v1/internal/ui/services');
    const isEmpty = found.every(service => service.Name === 'consul');
    return { found, nodes: isEmpty ? await get('/v1/catalog/nodes') : undefined };
  }, ({ found, nodes }) => {
    for (const service of found) service.health = healthOf(service);
    all = ORDER.flatMap(health => found.filter(service => service.health === health));
    draw(first, nodes && (connection.hides ? hidden(all.length > 0 ? 'other services' : 'services') : beginning(nodes.length)));
    render();
  }, { failed: error => draw(first, refusal(error)) });
  return () => { stop(); table.close(); };
}

/** The metadata key in which the registrator stores an instance's container name. */
const CONTAINER = 'corediscover-container';

function instance({ Node: node, Service: service, Checks: own }) {
  const meta = Object.entries(service.Meta ?? {}).filter(([key]) => !key.startsWith('corediscover-'));
  return h('li', { 'data-key': `${node.Node} ${service.ID}`, class: 'card' },
    h('h2', null, state(worst(own)), ' ', name(service.ID)),
    facts([
      ['Address', name(service.SocketPath || socket(service.Address || node.Address, service.Port))],
      ['Node', link('node', node.Node)],
      ['Container', service.Meta?.[CONTAINER] && name(service.Meta[CONTAINER])],
      ['Tags', service.Tags?.length > 0 && tags(service.Tags)],
      ...meta.map(([key, value]) => [name(key), name(value)]),
    ]),
    checks(own));
}

export function service(main, item) {
  const head = h('div');
  const body = h('div');
  main.append(h('p', { class: 'path' }, h('a', { href: '#/services' }, 'Services')), h('h1', null, name(item)), head, body);
  return follow(wait => wait(path`/v1/health/service/${item}`), found => {
    const passing = found.filter(({ Checks }) => worst(Checks) === 'passing').length;
    draw(head, found.length > 0 && h('p', null, `${number(passing)} of ${count(found.length, 'instance')} healthy. `,
      h('a', { href: place('dns', item) }, 'Show the DNS answer')));
    draw(body, found.length > 0
      ? h('ul', { class: 'cards' }, worstFirst(found, ({ Checks }) => Checks).map(instance))
      : h('p', null, 'No instance of this service is registered. ', h('a', { href: place('dns', item) }, 'Why not?')));
  }, { failed: error => draw(body, refusal(error)) });
}
