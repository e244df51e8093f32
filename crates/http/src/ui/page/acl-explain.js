// The form that shows why a token may or may not do something. The agent evaluates the rules.

import { follow, path } from './api.js';
import { VERBATIM, draw, h } from './dom.js';
import { link, name, number, plain, refusal, sentence, state } from './words.js';

/** The poll interval. The endpoint does not support blocking queries. */
const EVERY_MS = 2000;
/** The kinds of resources, each with a description of its name if it has one. */
const RESOURCES = {
  key: 'key or prefix', service: 'service name', node: 'node name', agent: 'node name', session: 'node name', event: 'event name',
  query: 'query name', acl: '', keyring: '', operator: '', mesh: '', peering: '',
};

function source({ Kind, ID, Name, Role }) {
  return [
    `${Kind.replace('-', ' ')} `, ID ? link('policy', ID, Name) : name(Name),
    Role && [' of role ', link('role', Role.ID, Role.Name)],
  ];
}

const rule = ({ Text, Source, Reason }) => h('li', null,
  h('code', null, plain(Text)),
  h('p', { class: 'quiet said' }, 'From ', source(Source), '. ', Reason));

const explanation = ({ Allowed, Summary, Rule, Overridden, Omitted, Notes }) => h('div', { class: 'verdict' },
  h('p', null, h('b', null, Allowed ? state('passing', 'Allowed.') : state('critical', 'Denied.')), ' ', plain(Summary)),
  Rule && [h('h3', null, 'Deciding rule'), h('ul', { class: 'checks' }, rule(Rule))],
  Overridden.length > 0 && [h('h3', null, 'Overridden rules'), h('ul', { class: 'checks' }, Overridden.map(rule))],
  Omitted > 0 && h('p', { class: 'quiet' }, `${number(Omitted)} more ${Omitted === 1 ? 'is' : 'are'} not shown.`),
  Notes.map(note => h('p', { class: 'now' }, sentence(plain(note)))));

/**
 * Creates the form for one token. Its result follows changes to the rules until `close` is called.
 * @param {string} id An accessor ID, or `self`.
 * @returns {{ section: HTMLElement, close: () => void }}
 */
export function explainer(id) {
  let stop;
  const options = values => values.map(value => h('option', { 'data-key': value }, value));
  const access = h('select', { name: 'access', 'aria-label': 'Access' });
  const resource = h('select', { name: 'resource', 'aria-label': 'Resource' }, options(Object.keys(RESOURCES)));
  const field = h('input', { name: 'name', 'aria-label': 'Name', ...VERBATIM });
  const result = h('div', { role: 'status' });

  /** Removes the result, which would otherwise appear to belong to the changed form. */
  function reset() {
    stop?.();
    draw(result);
    draw(access, options(resource.value === 'key' ? ['read', 'write', 'list', 'write-prefix'] : ['read', 'write']));
    field.placeholder = RESOURCES[resource.value];
    field.hidden = field.disabled = !field.placeholder;
  }

  function onsubmit(event) {
    event.preventDefault();
    stop?.();
    const url = `${path`/v1/acl/explain/${id}`}?${new URLSearchParams(new FormData(event.target))}`;
    stop = follow((_, get) => get(url), found => draw(result, explanation(found)),
      { every: EVERY_MS, failed: error => draw(result, refusal(error)) });
  }

  reset();
  return {
    section: h('section', null,
      h('h2', null, 'Check a permission'),
      h('form', { class: 'bar fields', onsubmit, oninput: reset }, access, resource, field, h('button', { class: 'primary' }, 'Explain')),
      result),
    close: () => stop?.(),
  };
}
