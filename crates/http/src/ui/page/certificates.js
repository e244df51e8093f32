// The section of the routes view that lists the ACME certificates.

import { follow } from './api.js';
import { draw, h } from './dom.js';
import { byState } from './health.js';
import { shortened } from './list.js';
import { name, plain, span, state } from './words.js';

const POLL_MS = 5000;
const SHOWN = 5;

function health({ State, LastError }) {
  if (State === 'expired' || (State === 'pending' && LastError)) return 'critical';
  return State === 'pending' || LastError ? 'warning' : 'passing';
}

const expiry = seconds => (seconds < 0 ? `expired ${span(-seconds)} ago` : `expires in ${span(seconds)}`);
const detail = text => text && h('p', { class: 'quiet said' }, plain(text));

/** Fills `parent` while ACME is on and the token has `operator:read`. Returns the function that stops the updates. */
export function certificates(parent) {
  let report;
  const shorten = shortened(render, SHOWN);
  const item = ([host, one]) => h('li', null,
    state(health(one), one.State), ' ', name(host), ' ', one.ExpiresAt && expiry(one.ExpiresAt - report.Time),
    detail(one.LastError), detail(one.Unreachable && `The name does not seem to point at the cluster: ${one.Unreachable}`));

  function render() {
    const rows = Object.entries(report?.Certificates ?? {}).sort(([, a], [, b]) => byState(health(a), health(b)));
    draw(parent, report?.Settings.Domains.length > 0 && h('section', { class: 'problems' },
      h('h2', null, 'Certificates'), detail(report.Error),
      rows.length > 0 ? shorten('checks ruled', rows, item) : detail(`No route has a host name in ${report.Settings.Domains.join(', ')}.`)));
  }

  // The routes must stay visible without this permission, and without a server.
  const load = (_, get) => get('/v1/operator/acme').catch(() => report);
  return follow(load, data => { report = data; render(); }, { every: POLL_MS });
}
