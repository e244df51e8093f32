// The DNS view: shows the DNS answer for any name. For each instance, it lists the steps from registration to
// DNS and marks the step that fails.

import { datacenter, follow, path } from './api.js';
import { draw, h } from './dom.js';
import { command, facts, link, name, number, output, place, refusal, sentence, socket, state } from './words.js';

/** The poll interval. The explain endpoint does not support blocking queries. */
const EVERY_MS = 2000;
const TYPES = ['ANY', 'A', 'AAAA', 'SRV', 'TXT', 'PTR', 'SOA', 'NS'];
const STATES = { fine: 'passing', doubtful: 'warning', missing: 'critical' };
const CODES = { NOERROR: 'the name exists', NXDOMAIN: 'there is no such name', REFUSED: 'this agent does not answer for it' };

const problem = ({ Text, Output, Remedy }) => [
  h('p', null, sentence(Text)),
  Output && output(Output),
  Remedy && h('p', null, h('b', null, 'Fix: '), sentence(Remedy)),
];

/** Renders the steps in a row, then the problems, then all steps in a collapsed section. */
const links = list => [
  h('ol', { class: 'chain' },
    list.map(({ Step, State }) => h('li', null, state(STATES[State] ?? 'quiet', Step === 'dns' ? 'DNS' : Step)))),
  list.filter(({ State }) => State !== 'fine').map(problem),
  h('details', null, h('summary', null, 'All steps'),
    h('dl', { class: 'links' },
      list.map(({ Step, Text }) => h('div', null, h('dt', null, Step), h('dd', null, sentence(Text)))))),
];

const chain = found => h('li', { 'data-key': `${found.Node} ${found.ID}`, class: 'card' },
  h('h2', null,
    found.InDNS ? state('passing', 'in DNS') : state('critical', 'not in DNS'), ' ',
    name(found.ID || found.Container || found.Node)),
  facts([
    ['Service', found.Service && link('service', found.Service)],
    ['Machine', found.Node && link('machine', found.Node)],
    ['Address', found.Address && name(socket(found.Address, found.Port))],
  ]),
  h('div', null, links(found.Links)));

/** A hint about unregistered containers. Only the CLI can explain those, because it has to query Docker. */
const elsewhere = asked => [
  h('p', null, 'An unregistered container is only visible on its own machine. Run this there as root:'),
  // Use a placeholder for any name that would need shell quoting.
  command(`corediscover explain ${/^\w[\w.-]*$/.test(asked) ? asked : 'NAME'}`),
];

/** Adds the selected datacenter to a DNS name that has none, because such a name resolves to local instances. */
function withDatacenter(dnsName) {
  const [, start, domain] = /^(.+\.(?:service|node|query)\.)(.+)$/i.exec(dnsName) ?? [];
  if (!start || datacenter.known.some(known => domain.toLowerCase().startsWith(`${known}.`))) return dnsName;
  return `${start}${datacenter.selected}.${domain}`;
}

/** In a remote datacenter's explanation, adds the datacenter to the suggested names and to each mention of the DNS name. */
function qualified(found) {
  if (!datacenter.isRemote) return found;
  const Suggestions = found.Suggestions.map(entry => ({ ...entry, Name: withDatacenter(entry.Name) }));
  if (!found.DNS || found.DNS.Code === 'REFUSED') return { ...found, Suggestions };
  const short = found.DNS.Name.replace(/\.$/, '');
  const rewrite = (field, value) => (typeof value === 'string' && field !== 'Output' ? value.replaceAll(short, withDatacenter) : value);
  return { ...JSON.parse(JSON.stringify(found), rewrite), Suggestions };
}

function explanation({ Name, Kind, Subject, Summary, DNS, Chains, Omitted, Suggestions }) {
  return [
    h('p', { role: 'status' }, sentence(Summary)),
    Suggestions.length > 0 && h('ul', null,
      Suggestions.map(({ Name, Why }) => h('li', null, 'Did you mean ', link('dns', Name), '? ', sentence(Why)))),
    Kind === 'nothing' && Subject && Suggestions.length === 0 && elsewhere(Name),
    DNS && h('section', null,
      h('h2', null, 'Answer'),
      h('p', { class: 'quiet' }, name(DNS.Name), ` ${DNS.Type}: ${DNS.Code}`, CODES[DNS.Code] && `, ${CODES[DNS.Code]}`),
      h('pre', { tabindex: '0', 'aria-label': 'Records' }, DNS.Records.join('\n') || 'no records')),
    Chains.length > 0 && h('ul', { class: 'cards' }, Chains.map(chain)),
    Omitted > 0 && h('p', { class: 'quiet' }, `${number(Omitted)} more ${Omitted === 1 ? 'is' : 'are'} not shown.`),
  ];
}

export function dns(main, item = '', query) {
  const type = query.get('type') ?? 'ANY';
  const field = h('input', {
    id: 'asked',
    type: 'search',
    value: item,
    placeholder: datacenter.isRemote ? `web.service.${datacenter.selected}.consul` : 'web.service.consul',
    autocomplete: 'off',
    autocapitalize: 'off',
    spellcheck: 'false',
  });
  const choice = h('select', { id: 'type' }, TYPES.map(known => h('option', { selected: known === type }, known)));
  const body = h('div');
  main.append(h('h1', null, 'DNS'),
    h('form', {
      class: 'bar', role: 'search',
      onsubmit: event => {
        event.preventDefault();
        const asked = choice.value === 'ANY' ? '' : choice.value;
        location.hash = place('dns', field.value.trim() || undefined, { type: asked });
      },
    },
    h('label', { for: 'asked' }, 'Name'), field,
    h('label', { for: 'type' }, 'Type'), choice,
    h('button', { class: 'primary' }, 'Look up')),
    item ? '' : h('p', { class: 'quiet' },
      'Enter a DNS name, service, machine or container ID. Leave the field empty to list everything that is not in DNS.'),
    body);
  const asked = query.has('type') ? `?type=${encodeURIComponent(type)}` : '';
  return follow((_, get) => get(path`/v1/agent/explain/${item}` + asked), found => draw(body, explanation(qualified(found))),
    { every: EVERY_MS, failed: error => draw(body, refusal(error)) });
}
