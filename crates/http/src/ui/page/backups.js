// The backups of a service, for the applications view.

import { h } from './dom.js';
import { cause } from './units.js';
import { count, name, span, state } from './words.js';

export const BACKUPS_PATH = '/v1/operator/volume-backups';
/** An age changes without a write, so the report is polled. */
export const BACKUPS_POLL_MS = 5000;

const placeKey = place => JSON.stringify(place);
const placeName = place => place.Machine?.Node ?? 'the bucket';

/** Whether a set has the data of a service. It is named after only one of the services that share the data. */
const includes = ([id, set], app, service) => id.split('~')[0] === `${app}/${service}`
  || (set.Declared?.Units ?? []).some(unit => unit.startsWith(`app.${app}.${service}@`));

function describe([id, set], report, isOneOfSeveral) {
  const available = new Set(report.Available.map(placeKey));
  const placesOf = backup => backup.Copies.map(copy => copy.Repository.Place).filter(place => available.has(placeKey(place)));
  const backups = (set.Stored?.Backups ?? []).filter(backup => placesOf(backup).length > 0);
  const newest = backups.at(-1);
  const alarms = report.Alarms.filter(alarm => alarm.Message.split(' ').includes(id));
  const kind = alarms.length > 0 ? 'critical' : newest && set.Declared ? 'passing' : 'warning';
  return h('div', null,
    isOneOfSeveral && [name(id.split('/')[1]), ' '],
    state(kind, newest ? `${span(Math.max(report.Time - newest.Time, 0))} ago` : 'none yet'),
    newest && h('span', { class: 'quiet' }, ' on ', placesOf(newest).map((place, at) => [at > 0 && ', ', name(placeName(place))]),
      `; ${count(backups.length, 'backup')} kept`, !set.Declared && '; x-backup is off'),
    alarms.map(alarm => cause(`${alarm.Message}: ${alarm.Cause}`)));
}

/** The name-value pair of a service's card. Its value is false if the service has no backups. */
export function factOfBackups(report, app, service) {
  const sets = Object.entries(report?.Sets ?? {}).filter(entry => includes(entry, app, service));
  return ['Last backup', sets.length > 0 && sets.map(entry => describe(entry, report, sets.length > 1))];
}
