// The service views: all services in the cluster, and a single service with its instances.

import { connection, datacenter, follow, path } from './api.js';
import { draw, h } from './dom.js';
import { brief, byState, checks, failingChecks, healthOf, keyOf, ofMachine, worst, worstFirst } from './health.js';
import { list, shortened } from './list.js';
import { filters } from './search.js';
import { command, count, facts, hidden, link, name, number, place, refusal, share, socket, state, tags } from './words.js';

const WORD = { passing: 'passing', warning: 'degraded', critical: 'down' };
const COLUMNS = [
  ['Service', 'quarter'], ['Healthy instances', 'share'], ['Tags', 'fifth wide'], ['Machines', 'fifth wide'], ['Failing checks', 'wide'],
];
/** The number of machine names shown in a row. The rest are counted. */
const NODES_SHOWN = 2;

const cells = service => [
  [state(service.health, WORD[service.health], true), link('service', service.Name)],
  share(service.InstancesPassing, service.InstanceCount),
  tags(service.Tags),
  [service.Nodes.slice(0, NODES_SHOWN).map((node, at) => [at > 0 && ', ', name(node)]),
    service.Nodes.length > NODES_SHOWN && ` and ${number(service.Nodes.length - NODES_SHOWN)} more`],
  brief(worstFirst(service.failing, check => [check]), check => service.Nodes.length > 1 && check.Node),
];

/** Whether the cluster has no service but its own. */
export const isEmpty = all => all.every(service => service.Name === 'consul');

/** Getting-started hints for an empty cluster. */
export function beginning(nodes) {
  // Without a leader, the agent may just not have received the catalog.
  if (!connection.leader) return null;
  const agent = datacenter.isRemote || connection.access ? 'http://localhost:8500/ui/' : location;
  return h('section', { class: 'beginning' },
    h('h2', null, 'Nothing is registered yet'),
    h('p', null, 'On a machine that runs the registrator, a container that publishes a port becomes a service:'),
    command('docker run -d -P redis'),
    h('p', null, 'Other programs can register with their local agent:'),
    command(`curl -X PUT -d '{"Name": "web", "Port": 80}' ${new URL('../v1/agent/service/register', agent)}`),
    nodes < 3 && [
      h('p', null, `The cluster has ${count(nodes, 'machine')}; with three it survives the loss of one. `,
        'To form a cluster from machines that you can reach over SSH:'),
      command('corediscover fleet --user core --accept-new up ADDRESS ADDRESS ADDRESS'),
    ]);
}

export function services(main, _, query) {
  let all = [];
  const filter = filters('services', query, 'health', 'name, tag or machine', render);
  const said = h('p', { class: 'quiet', role: 'status' });
  const first = h('div');
  const table = list('Services', COLUMNS, cells, service => service.Name);
  main.append(h('h1', null, 'Services'), filter.bar, said, first, table.table);

  function render() {
    const having = health => all.filter(service => !health || service.health === health);
    filter.show([['', 'All'], ['critical', state('critical', 'Down')], ['warning', state('warning', 'Degraded')]]
      .map(([health, label]) => [health, label, having(health).length]));
    const found = having(filter.choice).filter(service => filter.matches([service.Name, ...service.Tags, ...service.Nodes]));
    draw(said, found.length === all.length ? '' : `${number(found.length)} of ${count(all.length, 'service')}`);
    table.show(found);
  }

  const stop = follow(async (wait, get) => {
    const found = await wait('/v1/internal/ui/services');
    return { found, failing: await failingChecks(get), nodes: isEmpty(found) ? await get('/v1/catalog/nodes') : undefined };
  }, ({ found, failing, nodes }) => {
    const byMachine = Map.groupBy(failing.filter(ofMachine), check => keyOf(check.Node));
    const byService = Map.groupBy(failing, check => keyOf(check.ServiceName));
    for (const service of found) {
      service.health = healthOf(service);
      service.failing = service.Nodes.flatMap(node => byMachine.get(keyOf(node)) ?? []).concat(byService.get(keyOf(service.Name)) ?? []);
    }
    all = found.sort((a, b) => byState(a.health, b.health));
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
      ['Machine', link('machine', node.Node)],
      ['Container', service.Meta?.[CONTAINER] && name(service.Meta[CONTAINER])],
      ['Tags', service.Tags?.length > 0 && tags(service.Tags)],
      ...meta.map(([key, value]) => [name(key), name(value)]),
    ]),
    checks(own));
}

export function service(main, item) {
  let found;
  const shorten = shortened(render);
  const head = h('div');
  const body = h('div');
  main.append(h('p', { class: 'path' }, h('a', { href: '#/services' }, 'Services')), h('h1', null, name(item)), head, body);

  function render() {
    const passing = found.filter(({ Checks }) => worst(Checks) === 'passing').length;
    draw(head, found.length > 0 && h('p', null, `${number(passing)} of ${count(found.length, 'instance')} healthy. `,
      'Show its ', h('a', { href: place('dns', item) }, 'DNS answer'),
      ' or its ', h('a', { href: place('routes', undefined, { find: item }) }, 'routes'), '.'));
    if (found.length > 0) draw(body, shorten('cards', worstFirst(found, ({ Checks }) => Checks), instance));
    else if (connection.hides) draw(body, hidden('instances of this service'));
    else draw(body, h('p', null, 'No instance of this service is registered. ', h('a', { href: place('dns', item) }, 'Why not?')));
  }

  return follow(wait => wait(path`/v1/health/service/${item}`), data => { found = data; render(); },
    { failed: error => draw(body, refusal(error)) });
}
