// Formats audit trail entries as sentences.
import { link } from './access.js';
import { h } from './dom.js';
import { inWords } from './filter.js';
import { count, many, when } from './format.js';
import { to } from './route.js';

const list = (names = []) => names.join(', ');
const delivery = (id, words = 'a delivery') => h('a', { href: to('deliveries', id) }, words);
const deliveries = (number) => (number === 1 ? 'delivery' : 'deliveries');
const left = ({ left = 0 }) => left > 0 && `, and ${many(left, 'event')} left it`;

/** The text for each action. The page shows it after the actor's name. */
const SENTENCES = {
  'delivery.replay': ({ object, detail: { force, result = {} } }) => {
    const names = [...new Set([...(result.queued ?? []), ...(result.redriven ?? []), ...(result.hastened ?? [])])];
    return [
      'replayed ',
      delivery(object),
      names.length > 0 ? ` for ${list(names)}` : ', and nothing was left to run',
      force && ', also finished handlers',
    ];
  },
  'replay.start': ({ object, detail: { request = {}, expected } }) => [
    `replayed ${count(expected ?? 0)} `,
    h('a', { href: to('replays') }, inWords(request.filter, deliveries(expected))),
    ` (replay ${object})`,
  ],
  'replay.pause': ({ object }) => `paused replay ${object}`,
  'replay.resume': ({ object }) => `resumed replay ${object}`,
  'replay.cancel': ({ object }) => `cancelled replay ${object}`,
  pause: ({ object }) => `paused ${object === 'all' ? 'everything' : `the ${object}`}`,
  resume: ({ object }) => `resumed ${object === 'all' ? 'everything' : `the ${object}`}`,
  'lane.pause': ({ detail }) => ['paused a lane', left(detail)],
  'lane.resume': ({ detail }) => ['resumed a lane', left(detail)],
  'lane.skip': () => 'skipped the first job of a lane',
  'lane.cancel': ({ detail }) => `cancelled ${many(detail.left ?? 0, 'job')} of a lane`,
  'breaker.open': ({ object, detail }) => `opened the breaker of ${object} for ${detail.for}`,
  'breaker.close': ({ object }) => `closed the breaker of ${object}`,
  'jobs.cancel': ({ detail: { asked = {}, cancelled = 0 } }) => [
    `cancelled ${many(cancelled, 'job')}`,
    asked.handler && ` of ${asked.handler}`,
    asked.source && ` from ${asked.source}`,
    asked.delivery && [' of ', delivery(asked.delivery)],
  ],
  'handler.retire': ({ object }) => `retired the handler ${object}`,
  'handler.redrive': ({ object, detail }) => `moved ${many(detail.moved ?? 0, 'job')} from ${object} to ${detail.to}`,
  'refusals.release': ({ detail: { filter, requests = 0 } }) =>
    `asked to release ${count(requests)} refused ${inWords(filter, requests === 1 ? 'request' : 'requests')}`,
  'job.approve': ({ object, detail }) => [`approved a job of ${detail.handler} for `, delivery(object)],
  'job.confirm': ({ object, detail }) => [`confirmed that a call of ${detail.handler} did happen for `, delivery(object)],
  'job.reject': ({ object, detail }) => [`rejected a job of ${detail.handler} for `, delivery(object)],
  'erasure.start': ({ detail: { request = {}, expected = 0 } }) =>
    `erased ${count(expected)} ${inWords(request.filter ?? request, deliveries(expected))}`,
  'erasure.cancel': ({ object }) => `cancelled erasure ${object}`,
  'restore.start': ({ object, detail }) => `restored ${detail.source} from the archive, ${detail.from} to ${detail.to} (restore ${object})`,
  'restore.release': ({ object }) => `let the days of restore ${object} go`,
  'archive.discard': ({ object }) => `gave up the archived object ${object}`,
  'archive.adopt': ({ object }) => `adopted the archived object ${object}`,
  'legal_hold.add': ({ detail: { filter } }) => `put a legal hold on ${inWords(filter)}`,
  'legal_hold.release': ({ object }) => `released legal hold ${object}`,
  'config.reload': ({ detail: { changes = [] } }) =>
    changes.length > 0
      ? ['changed the configuration: ', h('span', { class: 'mono' }, list(changes))]
      : 'reloaded the configuration',
  'config.confirm': ({ detail: { changes = [] } }) =>
    `shortened the retention: ${list(changes.map(({ setting, to }) => `${setting} to ${to}`))}`,
  'repair.start': ({ object, detail }) => `started repair ${detail.repair} of ${object}`,
  'repair.cancel': ({ object, detail }) => `cancelled repair ${detail.repair} of ${object}`,
  'repair.dismiss': ({ object, detail: { gaps = [] } }) =>
    `dismissed ${many(gaps.length, 'gap')} of ${object}: ${list(gaps.map(({ since, until }) => `${when(since)} to ${when(until)}`))}`,
  'endpoint.create': ({ object }) => ['created the endpoint ', link('endpoints', object)],
  'endpoint.change': ({ object, detail }) => [`changed the ${list(detail.set)} of `, link('endpoints', object)],
  'endpoint.rotate_url': ({ object }) => ['replaced the URL of ', link('endpoints', object)],
  'endpoint.disable': ({ object }) => ['disabled the endpoint ', link('endpoints', object)],
  'endpoint.enable': ({ object }) => ['enabled the endpoint ', link('endpoints', object)],
  'endpoint.delete': ({ object }) => ['deleted the endpoint ', link('endpoints', object)],
  'tenant.delete': ({ object, detail }) => ['deleted the tenant ', link('tenants', object), detail.erase && ', and had its content erased'],
  'tenant_token.add': ({ detail }) => [`made the token ${detail.name} for `, link('tenants', detail.tenant)],
  'tenant_token.revoke': ({ detail }) => [`revoked the token ${detail.name} of `, link('tenants', detail.tenant)],
  'source.pair': ({ object, detail }) => `let ${object} accept a new secret for ${detail.for}`,
  'source.paired': ({ object, detail }) => `got secret ${detail.secret} for ${object} from its provider`,
  'source.forget': ({ object, detail }) => `forgot secret ${detail.secret} of ${object}`,
};

/** Describes an audit entry, including the reason that the operator gave. */
export function sentence(line) {
  const { action, object, detail } = line;
  const reason = detail.reason ?? detail.text;
  const words = SENTENCES[action]?.(line) ?? [`${action.replaceAll(/[._]/g, ' ')}: ${object}`, others(detail)];
  return [words, reason && h('div', { class: 'faint' }, reason)];
}

/** Lists the details of an action that has no entry in `SENTENCES`. */
function others(detail) {
  const given = Object.entries(detail).filter(([name, value]) => name !== 'reason' && name !== 'text' && value);
  return given.map(
    ([name, value]) => `, ${name.replaceAll('_', ' ')} ${typeof value === 'object' ? JSON.stringify(value) : value}`,
  );
}
