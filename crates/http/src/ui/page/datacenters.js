// The datacenter switch, and the message about a datacenter that is unavailable.

import { ask, datacenter } from './api.js';
import { draw, h } from './dom.js';
import { command, name, plain } from './words.js';

/** The poll interval. The list of datacenters does not support blocking queries. */
const POLL_MS = 15_000;

function render() {
  const { selected, known } = datacenter;
  const [own] = known;
  // The agent sorts by round-trip time, which would move the links around.
  const others = [...new Set([...known, selected])].filter(other => other && other !== own).sort();
  const view = location.hash.split('?')[0] || '#/overview';
  const link = target => {
    const isCurrent = target === (selected || own);
    const page = target === own ? './' : `./?${new URLSearchParams({ dc: target })}`;
    return h('a', { href: page + view, 'data-key': target, 'aria-current': isCurrent && 'true' },
      plain(target), target === own && ' (local)');
  };
  const bar = document.querySelector('#datacenter-switch');
  bar.hidden = !selected && known.length < 2;
  draw(bar, !bar.hidden && [h('span', { class: 'quiet' }, 'Datacenter'), own && link(own), others.map(link)]);
}

async function refresh() {
  try {
    datacenter.known = (await ask('/v1/catalog/datacenters', { isPublic: true })).data;
  } catch {
    // The previous list stays until the next poll.
  }
  render();
}

/** Keeps the switch up to date. Resolves after the first attempt to read the datacenters. */
export function followDatacenters() {
  addEventListener('hashchange', render);
  setInterval(() => document.hidden || refresh(), POLL_MS);
  return refresh();
}

/** Explains why requests to the selected datacenter fail. `outage` is `unknown` or `unreachable`. */
export const outageMessage = outage => (outage === 'unknown'
  ? h('p', null, 'This agent knows no datacenter named ', name(datacenter.selected), '. Choose another datacenter above.')
  : [
    h('p', null, 'Datacenter ', name(datacenter.selected), ' is unreachable: writes fail, and any data below is outdated. ',
      'This page will resume when one of its servers responds. To list the servers, run this on a local server:'),
    command('corediscover members -wan', { isLocal: true }),
  ]);
