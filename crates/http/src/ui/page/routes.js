// The routes view: where `corediscover proxy` sends requests, and the tags and instances that it cannot use.

import { connection, follow } from './api.js';
import { certificates } from './certificates.js';
import { draw, h } from './dom.js';
import { byState } from './health.js';
import { list, shortened } from './list.js';
import { filters } from './search.js';
import { count, hidden, link, name, place, plain, refusal, sentence, share, state, tags } from './words.js';

const PROBLEMS_SHOWN = 3;
const PROBLEMS = {
  closed: ['critical', 'closed'],
  'hides-service': ['warning', 'hides a service'],
  'ignored-tag': ['warning', 'tag ignored'],
  'not-served': ['warning', 'not served'],
};
const COLUMNS = [
  ['Route'], ['State', 'status wide'], ['Protocol', 'tiny wide'], ['Services'], ['Instances in use', 'share wide'], ['Options', 'wide'],
];

function stateOf({ Closed, Healthy, Instances, Options }) {
  if (Closed) return ['critical', 'closed'];
  // The proxy sends a redirect itself, without an instance.
  if (Options.some(option => option.startsWith('redirect='))) return ['passing', 'redirect'];
  if (Healthy === 0) return ['critical', 'down'];
  return Healthy < Instances ? ['warning', 'degraded'] : ['passing', 'up'];
}

const cells = route => [
  h('span', { title: plain(route.Match) }, h('span', { class: 'narrow' }, state(...route.state, true)), name(route.Match)),
  state(...route.state),
  route.Protocol.toUpperCase(),
  route.Services.map((service, at) => [at > 0 && ', ', link('service', service)]),
  share(route.Closed ? 0 : route.Healthy, route.Instances),
  h('span', { title: route.Options.map(plain).join(' ') }, tags(route.Options)),
];

const problem = ({ Kind, Service, Tag, Reason }) => h('li', null,
  state(...PROBLEMS[Kind] ?? ['warning', Kind]), ' ', link('service', Service), ' ', Tag && tags([Tag]), ' ',
  h('p', { class: 'quiet said' }, sentence(Reason)));

/** A form for the flags that change a proxy's routes. */
function flagsForm(domains, tag) {
  const field = (flag, value) => h('label', null, h('code', null, `--${flag}`), ' ',
    h('input', { name: flag, value, autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false' }));
  const onsubmit = event => {
    event.preventDefault();
    location.hash = place('routes', undefined, Object.fromEntries(new FormData(event.target)));
  };
  return h('details', { class: 'flags', open: domains.length > 0 || tag !== '' },
    h('summary', null, 'Proxy flags'),
    h('form', { class: 'bar', onsubmit }, field('domain', domains.join(', ')), field('only-tag', tag), h('button', null, 'Show routes')));
}

export function routes(main, _, query) {
  let all, problems;
  const domains = (query.get('domain') ?? '').split(/[\s,]+/).filter(Boolean);
  const tag = (query.get('only-tag') ?? '').trim();
  const flags = new URLSearchParams(domains.map(domain => ['domain', domain]));
  if (tag) flags.set('only-tag', tag);
  const above = h('div');
  const below = h('div');
  const secured = h('div');
  const shorten = shortened(render, PROBLEMS_SHOWN);
  const filter = filters('routes', query, 'health', 'host, path or service', render);
  const table = list('Routes', COLUMNS, cells, route => `${route.Protocol} ${route.Match}`);
  main.append(h('h1', null, 'Routes'),
    h('p', { class: 'quiet' }, 'These are the routes of ', h('code', null, 'corediscover proxy'),
      ` with ${flags.size > 0 ? 'the flags below' : 'default flags'}. `,
      'The agent does not know whether a proxy is running. A proxy’s log reports conflicts with the ports of its machine.'),
    flagsForm(domains, tag), above, secured, filter.bar, table.table, below);

  function render() {
    const having = health => all.filter(route => !health || route.state[0] === health);
    draw(above, problems.length > 0 && h('section', { class: 'problems' },
      h('h2', null, count(problems.length, 'problem')), shorten('checks ruled', problems, problem)));
    filter.show([['', 'All'], ['critical', state('critical', 'Down')], ['warning', state('warning', 'Degraded')]]
      .map(([health, label]) => [health, label, having(health).length]));
    const found = having(filter.choice).filter(route => filter.matches([route.Match, ...route.Services]));
    table.show(found);
    if (all.length > 0) draw(below, found.length === 0 && h('p', { class: 'quiet' }, 'No route matches.'));
    else if (connection.hides) draw(below, hidden('routes'));
    else {
      draw(below, h('p', null, 'There are no routes. A service with a port gets a route for its name, and a tag such as ',
        h('code', null, 'urlprefix-example.com/shop'), ' adds another.'));
    }
  }

  const stop = follow(wait => wait(`/v1/catalog/proxy-routes${flags.size > 0 ? `?${flags}` : ''}`), ({ Routes, Problems }) => {
    all = Routes.map(route => ({ ...route, state: stateOf(route) })).sort((a, b) => byState(a.state[0], b.state[0]));
    problems = Problems;
    render();
  }, { failed: error => draw(above, refusal(error)) });
  const stopCertificates = certificates(secured);
  return () => { stop(); stopCertificates(); table.close(); };
}
