// Formats audit trail entries as sentences.
import { link } from './access.js';
import { h } from './dom.js';
import { inWords } from './filter.js';
import { count, many, when } from './format.js';
import { to } from './route.js';

const list = (names = []) => names.join(', ');
const delivery = (id, words) => h('a', { href: to('deliveries', id) }, words ?? 'a delivery');
/** @type {(line: { object: string, about?: string }, noun: string) => string} */
const named = ({ object, about }, noun) => about ?? `${noun} ${object}`;
const deliveries = (number) => (number === 1 ? 'delivery' : 'deliveries');
const lane = ({ about, ordering_key: key }) => [about ?? 'a lane', key && [' with the key ', h('b', null, key)]];
const firstEvent = ({ event, detail }) => (detail.delivery ? delivery(detail.delivery, event ?? 'an event') : 'the first job');
const left = ({ left = 0 }) => left > 0 && `, and ${many(left, 'event')} left it`;

/** The text for each action. The page shows it after the actor's name. */
const SENTENCES = {
  'delivery.replay': ({ object, about, detail: { force, result = {} } }) => {
    const names = [...new Set([...(result.queued ?? []), ...(result.redriven ?? []), ...(result.hastened ?? [])])];
    return [
      'replayed ',
      delivery(object, about),
      names.length > 0 ? ` for ${list(names)}` : ', and nothing was left to run',
      force && ', also finished handlers',
    ];
  },
  'replay.start': ({ object, detail: { request = {}, expected } }) => [
    `replayed ${count(expected ?? 0)} `,
    h('a', { href: to('replays') }, inWords(request.filter, deliveries(expected))),
    ` (replay ${object})`,
  ],
  'replay.pause': (line) => `paused ${named(line, 'replay')}`,
  'replay.resume': (line) => `resumed ${named(line, 'replay')}`,
  'replay.cancel': (line) => `cancelled ${named(line, 'replay')}`,
  pause: ({ object }) => `paused ${object === 'all' ? 'everything' : `the ${object}`}`,
  resume: ({ object }) => `resumed ${object === 'all' ? 'everything' : `the ${object}`}`,
  'lane.pause': (line) => ['paused ', lane(line), left(line.detail)],
  'lane.resume': (line) => ['resumed ', lane(line), line.detail.delivery && [' at ', firstEvent(line)], left(line.detail)],
  'lane.retry': (line) => ['retried ', firstEvent(line), ' in ', lane(line)],
  'lane.skip': (line) => ['skipped ', firstEvent(line), ' in ', lane(line)],
  'lane.cancel': (line) => [`cancelled ${many(line.detail.left ?? 0, 'job')} in `, lane(line)],
  'incident.test': ({ object }) => (object === 'hookgate' ? 'sent a test alert' : `sent a test alert to ${object}`),
  'incident.acknowledge': ({ object }) => `acknowledged incident ${object}`,
  'incident.mute': ({ object }) => `muted incident ${object}`,
  'incident.unmute': ({ object }) => `unmuted incident ${object}`,
  'breaker.open': ({ object, detail }) => `opened the breaker of ${object} for ${detail.for}`,
  'breaker.close': ({ object }) => `closed the breaker of ${object}`,
  'jobs.cancel': ({ detail: { asked = {}, cancelled = 0 } }) => [
    `cancelled ${many(cancelled, 'job')}`,
    asked.handler && ` of ${asked.handler}`,
    asked.source && ` from ${asked.source}`,
    asked.delivery && [' of ', delivery(asked.delivery)],
  ],
  'jobs.dismiss': ({ detail }) => [
    `dismissed ${many(detail.dismissed ?? 0, 'dead job')}`,
    detail.handler && ` of ${detail.handler}`,
    detail.delivery && [' for ', delivery(detail.delivery)],
  ],
  'handler.forget_type': ({ object, detail }) => [`made ${object} forget the event types ${detail.types}`],
  'handler.retry': ({ object, detail }) => [`chose “Retry now” for ${object}`, detail.retried === 0 && ', which changed nothing'],
  'handler.retire': ({ object }) => `retired the handler ${object}`,
  'handler.replace': ({ object, detail }) => `replaced ${object} with ${detail.by}`,
  'handler.redrive': ({ object, detail }) => `moved ${many(detail.moved ?? 0, 'job')} from ${object} to ${detail.to}`,
  'handler.catch_up': ({ object, detail }) => `queued ${many(detail.queued ?? 0, 'missed event')} for ${object}`,
  'handler.dismiss': ({ object, detail }) => `dismissed ${many(detail.dismissed ?? 0, 'missed event')} of ${object}`,
  'refusals.release': ({ detail: { source, filter = { source }, requests = 0, released, still_rejected: rejected } }) => {
    const selected = `${count(requests)} rejected ${inWords(filter, requests === 1 ? 'request' : 'requests')}`;
    if (released === undefined) return `began to release ${selected}, with an unknown outcome`;
    return [`released ${count(released)} of ${selected}`, rejected > 0 && `; ${count(rejected)} still rejected`];
  },
  'refusals.dismiss': ({ object }) => `dismissed the rejected requests of ${object}`,
  'once.forget': ({ object, about, detail }) => [`forgot a key in the scope ${detail.scope}, last used by `, delivery(object, about)],
  'job.approve': ({ object, about, detail }) => [`approved a job of ${detail.handler} for `, delivery(object, about)],
  'job.confirm': ({ object, about, detail }) => [
    `confirmed that a call of ${detail.handler} did happen for `,
    delivery(object, about),
  ],
  'job.reject': ({ object, about, detail }) => [`rejected a job of ${detail.handler} for `, delivery(object, about)],
  'request.approve': ({ object, detail }) => `approved request ${object} to the proxy ${detail.proxy}`,
  'request.confirm': ({ object, detail }) => `confirmed that request ${object} to the proxy ${detail.proxy} took effect`,
  'request.reject': ({ object, detail }) => `rejected request ${object} to the proxy ${detail.proxy}`,
  'erasure.start': ({ detail: { request = {}, expected = 0 } }) =>
    `erased ${count(expected)} ${inWords(request.filter ?? request, deliveries(expected))}`,
  'erasure.cancel': (line) => `cancelled ${named(line, 'erasure')}`,
  'restore.start': ({ object, detail }) => `restored ${detail.source} from the archive, ${detail.from} to ${detail.to} (restore ${object})`,
  'restore.release': (line) => `released ${named(line, 'restore')}`,
  'archive.discard': ({ object }) => `discarded the archived object ${object}`,
  'archive.adopt': ({ object }) => `adopted the archived object ${object}`,
  'legal_hold.add': ({ detail: { filter } }) => `put a legal hold on ${inWords(filter)}`,
  'legal_hold.release': (line) => `released ${named(line, 'legal hold')}`,
  'config.reload': ({ detail: { changes = [] } }) =>
    changes.length > 0
      ? ['changed the configuration: ', h('span', { class: 'mono' }, list(changes))]
      : 'reloaded the configuration',
  'config.take_back': ({ detail: { parts = [] } }) => `reverted the settings of a stopped process: ${list(parts)}`,
  'config.confirm': ({ detail: { changes = [] } }) =>
    `shortened the retention: ${list(changes.map(({ setting, to }) => `${setting} to ${to}`))}`,
  'repair.start': ({ object, detail }) => `started reconciliation ${detail.repair} of ${object}`,
  'repair.cancel': ({ object, detail }) => `cancelled reconciliation ${detail.repair} of ${object}`,
  'repair.dismiss': ({ object, detail: { gaps = [] } }) =>
    `dismissed ${many(gaps.length, 'gap')} of ${object}: ${list(gaps.map(({ since, until }) => `${when(since)} to ${when(until)}`))}`,
  'endpoint.create': ({ object }) => ['created the endpoint ', link('endpoints', object)],
  'endpoint.change': ({ object, detail }) => [`changed the ${list(detail.set)} of `, link('endpoints', object)],
  'endpoint.rotate_url': ({ object }) => ['replaced the URL of ', link('endpoints', object)],
  'endpoint.disable': ({ object }) => ['disabled the endpoint ', link('endpoints', object)],
  'endpoint.enable': ({ object }) => ['enabled the endpoint ', link('endpoints', object)],
  'endpoint.delete': ({ object }) => ['deleted the endpoint ', link('endpoints', object)],
  'tenant.delete': ({ object, detail }) => ['deleted the tenant ', link('tenants', object), detail.erase && ', and had its content erased'],
  'tenant_token.add': ({ detail }) => [`created the token ${detail.name} for `, link('tenants', detail.tenant)],
  'tenant_token.revoke': ({ detail }) => [`revoked the token ${detail.name} of `, link('tenants', detail.tenant)],
  'session.start': ({ object, detail }) => `signed in with the role ${detail.role}, as ${object} of ${detail.issuer}`,
  'source.test': ({ object, detail }) => ['sent ', delivery(detail.delivery, 'a test event'), ` to ${object}`],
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
