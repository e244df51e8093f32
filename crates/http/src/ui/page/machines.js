// The machine views: all machines in the cluster, and a single machine with its instances and checks.

import { connection, datacenter, path } from './api.js';
import { followCluster, tally } from './cluster.js';
import { draw, h } from './dom.js';
import { brief, checks, keyOf, ofMachine, worst, worstFirst } from './health.js';
import { list, shortened } from './list.js';
import { filters } from './search.js';
import { entriesBehind, lastContact, notices, outdated, raftFacts, replication } from './servers.js';
import { count, facts, hidden, link, name, number, plain, refusal, share, socket, state, tags } from './words.js';

const COLUMNS = [
  ['Machine', 'title'], ['State', 'status'], ['Role', 'tiny wide'], ['Healthy instances', 'share'], ['Address', 'address wide'],
  ['Round trip', 'tiny widest'], ['Protocol', 'tiny widest'], ['Failing checks', 'wide'],
];

const protocol = member => member && name(member.Tags.protocol ?? '1');

const cells = machine => [
  h('span', { title: plain(machine.name) }, link('machine', machine.name)),
  state(machine.health, machine.label),
  machine.role === 'leader' ? h('b', null, machine.role) : machine.role,
  machine.node?.InstanceCount ? share(machine.node.InstancesPassing, machine.node.InstanceCount) : '–',
  h('span', { title: plain(machine.address) }, name(machine.address)),
  machine.roundTrip ?? '–',
  protocol(machine.member) ?? '–',
  brief(machine.failing, check => check.ServiceName || check.Name || check.CheckID),
];

function summary({ machines: all, members }) {
  if (all.length === 0 && connection.hides) return hidden('machines');
  const { total, passing, left } = tally(all);
  const alive = all.filter(machine => machine.gossip === 'alive').length;
  return h('p', { role: 'status' },
    `${number(passing)} of ${count(total, 'machine')} healthy`, connection.hides && ', as far as you have permission to see', '. ',
    h('span', { class: 'quiet' }, datacenter.isRemote ? 'Gossip details are available only for the local datacenter.' : [
      `Gossip: ${number(alive)} of ${count(members.length - left, 'member')} alive`, left > 0 && `, and ${number(left)} left`, '.',
    ]));
}

export function machines(main, _, query) {
  let cluster;
  const head = h('div');
  const filter = filters('machines', query, 'show', 'name, address or role', render);
  const table = list('Machines', COLUMNS, cells, machine => machine.name);
  const below = h('div');
  main.append(h('h1', null, 'Machines'), head, filter.bar, table.table, below);

  function render() {
    const { machines: all, raft } = cluster;
    const unhealthy = all.filter(machine => !['passing', 'quiet'].includes(machine.health));
    draw(head, summary(cluster), raftFacts(raft), notices(cluster));
    filter.show([['', 'All', all.length], ['unhealthy', 'Unhealthy', unhealthy.length], ['servers', 'Servers', raft.servers.length]]);
    table.table.hidden = filter.choice === 'servers';
    if (table.table.hidden) {
      table.show([]);
      draw(below, replication(raft.servers.filter(server => filter.matches([server.Node ?? '', server.Address])), cluster));
      return;
    }
    const found = (filter.choice === 'unhealthy' ? unhealthy : all)
      .filter(machine => filter.matches([machine.name, machine.address, machine.role]));
    table.show(found);
    draw(below, found.length === 0 && all.length > 0 && h('p', { class: 'quiet' }, 'No machine matches.'));
  }

  const stop = followCluster({ show: data => { cluster = data; render(); }, failed: error => draw(head, refusal(error)) });
  return () => { stop(); table.close(); };
}

function instances({ Services: services, Checks: all }, shorten) {
  if (services.length === 0) {
    return [h('h2', null, 'Instances'), connection.hides ? hidden('instances') : h('p', null, 'No service is registered here.')];
  }
  const shared = all.filter(ofMachine);
  const byService = Map.groupBy(all, check => check.ServiceID);
  const own = service => byService.get(service.ID) ?? [];
  const checksOf = service => [...shared, ...own(service)];
  const passing = services.filter(service => worst(checksOf(service)) === 'passing').length;
  const card = service => h('li', { 'data-key': service.ID, class: 'card' },
    h('h3', null, state(worst(checksOf(service))), ' ', link('service', service.Service)),
    facts([
      ['Instance', name(service.ID)],
      ['Port', service.Port > 0 && String(service.Port)],
      ['Tags', service.Tags?.length > 0 && tags(service.Tags)],
    ]),
    checks(own(service)));
  return [
    h('h2', null, `${number(passing)} of ${count(services.length, 'instance')} healthy`),
    worst(shared) !== 'passing' && h('p', { class: 'quiet' }, 'The machine’s own checks count for each of its instances.'),
    shorten('cards', worstFirst(services, checksOf), card),
  ];
}

function details({ node, member, server, ...found }, raft, shorten) {
  const meta = Object.entries(node?.Meta ?? {}).filter(([, value]) => value);
  return [
    facts([
      ['State', state(found.health, found.label)],
      ['Role', found.role],
      ['Address', name(found.address)],
      member && ['Gossip', `${found.gossip} at `, name(socket(member.Addr, member.Port))],
      ['Round trip', found.roundTrip],
      ['Protocol', protocol(member)],
      server && ['Entries behind', entriesBehind(server, raft)],
      server && ['Last contact', lastContact(server)],
      ['ID', node?.ID && name(node.ID)],
      ...meta.map(([key, value]) => [name(key), name(value)]),
    ]),
    node && outdated(),
    node ? [checks(node.Checks.filter(ofMachine)), instances(node, shorten)] : h('p', null, 'This machine is not in the catalog.'),
  ];
}

export function machine(main, item = '') {
  let cluster;
  const body = h('div');
  const shorten = shortened(render);
  main.append(h('p', { class: 'path' }, h('a', { href: '#/machines' }, 'Machines')), h('h1', null, name(item)), body);

  function render() {
    const found = cluster.machines.find(other => keyOf(other.name) === keyOf(item));
    if (found) draw(body, details(found, cluster.raft, shorten));
    else draw(body, connection.hides ? hidden('machines with this name') : h('p', null, 'The cluster has no machine with this name.'));
  }

  return followCluster({
    async read(wait) {
      // This endpoint's index increases with both service and check changes.
      const node = await wait(path`/v1/internal/ui/node/${item}`, { missing: null });
      return { nodes: node ? [node] : [], failing: node?.Checks.filter(check => check.Status !== 'passing') ?? [] };
    },
    show: data => { cluster = data; render(); },
    failed: error => draw(body, refusal(error)),
  });
}
