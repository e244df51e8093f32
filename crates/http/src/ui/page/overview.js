// The overview: the health of the whole cluster, its failing checks, and its latest changes.

import { connection, readSecurity } from './api.js';
import { changeItem, noChanges } from './changes.js';
import { followCluster, readNodes, tally } from './cluster.js';
import { draw, h } from './dom.js';
import { checkItem, healthOf } from './health.js';
import { shortened } from './list.js';
import { notices, serverLink, serverState } from './servers.js';
import { beginning, isEmpty } from './services.js';
import { readScheduler, schedulerSummary } from './units.js';
import { count, hidden, number, place, refusal, state } from './words.js';

const CHECKS_SHOWN = 8;
const CHANGES_SHOWN = 8;

/** Renders a bar with a part for each state. It only repeats the numbers next to it, so screen readers skip it. */
function meter({ total, passing, critical }) {
  const parts = Object.entries({ passing, warning: total - passing - critical, critical }).filter(([, amount]) => amount > 0);
  return h('div', { class: 'meter', 'aria-hidden': 'true' }, parts.map(([kind, amount]) => {
    // The key makes `draw` replace the part, because the Content-Security-Policy forbids copying a style attribute.
    const part = h('span', { class: kind, 'data-key': `${kind} ${amount}` });
    part.style.flexGrow = amount;
    return part;
  }));
}

/** Renders a count of healthy items. With a total of 0, `blank` takes its place. */
function tile({ title, href, counts, word = 'healthy', blank = connection.hides ? 'none visible' : 'none known' }, ...details) {
  return h('li', { class: 'tile' },
    h('h2', null, h('a', { href }, title)),
    h('p', { class: 'figure' }, counts.total > 0
      ? [h('b', null, number(counts.passing)), ` of ${number(counts.total)} ${word}`]
      : [h('b', null, '–'), ` ${blank}`]),
    meter(counts),
    h('p', { class: 'parts' }, details));
}

const part = (kind, amount, word, href) => amount > 0 && h(href ? 'a' : 'span', { href }, state(kind, `${number(amount)} ${word}`));

function countStates(states) {
  const amount = kind => states.filter(found => found === kind).length;
  return { total: states.length, passing: amount('passing'), warning: amount('warning'), critical: amount('critical') };
}

function servicesTile({ services }) {
  const counts = countStates(services.map(healthOf));
  const only = health => place('services', undefined, { health });
  return tile({ title: 'Services', href: only(), counts },
    part('critical', counts.critical, 'down', only('critical')), part('warning', counts.warning, 'degraded', only('warning')));
}

function instancesTile({ nodes }) {
  const sum = field => nodes.reduce((total, node) => total + node[field], 0);
  const counts = { total: sum('InstanceCount'), passing: sum('InstancesPassing'), critical: sum('InstancesCritical') };
  return tile({ title: 'Instances', href: place('services'), counts },
    part('critical', counts.critical, 'critical', place('dns')), part('warning', sum('InstancesWarning'), 'warning'));
}

function machinesTile({ machines }) {
  const groups = Map.groupBy(machines.filter(machine => machine.health !== 'passing'), machine => machine.label);
  const unhealthy = place('machines', undefined, { show: 'unhealthy' });
  return tile({ title: 'Machines', href: place('machines'), counts: tally(machines) },
    [...groups].map(([label, group]) => part(group[0].health, group.length, label, label !== 'left' && unhealthy)));
}

function serversTile(cluster) {
  const { servers, health } = cluster.raft;
  const states = servers.map(server => serverState(server, cluster)[0]);
  const leader = servers.find(server => server.Leader);
  const counts = countStates(states.includes('quiet') ? [] : states);
  const spare = health?.FailureTolerance;
  return tile({ title: 'Servers', href: place('machines', undefined, { show: 'servers' }), counts, word: 'up', blank: 'state unknown' },
    leader ? h('span', null, 'Leader ', serverLink(leader)) : state('critical', 'no leader'),
    health && (spare > 0 ? h('span', null, `Tolerates ${count(spare, 'failure')}`) : state('warning', 'no redundancy')));
}

/** States that no check fails, but only as far as the page can know. */
function noFailures(scheduler) {
  if (connection.hides) return hidden('failing checks');
  if (!connection.leader) return h('p', null, 'The catalog lists none, but it cannot record failures without a leader.');
  if (scheduler.error || scheduler.data.Alarms.length > 0) return h('p', null, 'No check fails, but a unit that is down has no checks.');
  return h('p', null, state('passing', 'All checks pass.'));
}

function latest({ data, error }) {
  if (error?.status === 403) return h('p', { class: 'quiet' }, 'Changes need a token with ', h('code', null, 'agent:read'), '.');
  if (error) return refusal(error);
  if (data.length === 0) return noChanges();
  return [
    h('ol', { class: 'changes' }, data.slice(-CHANGES_SHOWN).reverse().map(changeItem)),
    h('p', null, h('a', { href: place('changes') }, 'All changes')),
  ];
}

/** Renders the security mode, and what it means for requests without a token. */
function securityMode({ Mode, DefaultPolicy }) {
  const effect = { off: 'no ACLs', allow: 'ACLs allow by default', deny: 'ACLs deny by default' }[DefaultPolicy];
  const kind = { on: 'passing', audit: 'warning' }[Mode] ?? 'quiet';
  return [state(kind, `Security mode ${Mode}`), ' · ', h('a', { href: place('tokens') }, effect)];
}

export function overview(main) {
  let cluster;
  const body = h('div');
  const shorten = shortened(render, CHECKS_SHOWN);
  const shortenAlarms = shortened(render, CHECKS_SHOWN);
  const mode = h('span', { class: 'quiet' });
  main.append(h('div', { class: 'bar' }, h('h1', null, 'Overview'), mode), body);

  function render() {
    const { services, nodes, failing, changes, security, scheduler } = cluster;
    draw(mode, security && securityMode(security));
    draw(body,
      h('ul', { class: 'tiles' }, [servicesTile, instancesTile, machinesTile, serversTile].map(make => make(cluster))),
      h('div', null, notices(cluster), schedulerSummary(scheduler, shortenAlarms)),
      h('div', { class: 'columns' },
        h('section', { id: 'failing' },
          h('h2', null, failing.length > 0 ? count(failing.length, 'failing check') : 'Failing checks'),
          failing.length > 0 ? shorten('checks ruled', failing, check => checkItem(check, true)) : noFailures(scheduler),
          isEmpty(services) && !connection.hides && beginning(nodes.length)),
        h('section', { id: 'latest' }, h('h2', null, 'Latest changes'), latest(changes))));
  }

  return followCluster({
    read: async (wait, get) => ({ ...await readNodes(wait, get), services: await get('/v1/internal/ui/services') }),
    poll: async attempt => ({
      scheduler: await readScheduler(attempt), changes: await attempt('/v1/agent/history'), security: await readSecurity(),
    }),
    show: data => { cluster = data; render(); },
    failed: error => draw(body, refusal(error)),
  });
}
