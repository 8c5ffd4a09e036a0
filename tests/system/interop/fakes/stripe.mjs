// Reads the fake of Stripe's API with the official package, and prints what it saw. A test in tests/it/repair/stripe.rs
// starts the fake and judges the output.
import Stripe from 'stripe';

/**
 * @typedef {object} Input
 * @property {string} url The fake's address.
 * @property {string} key
 * @property {number} since In Unix seconds.
 * @property {string} secret
 * @property {Record<'snapshot' | 'thin', {body: string, signature: string}>} webhooks
 */

/** @type {Input} */
const { url, key, since, secret, webhooks } = JSON.parse(process.argv[2]);
const { hostname: host, port } = new URL(url);

/** @param {string} apiKey */
const client = (apiKey) => new Stripe(apiKey, { host, port, protocol: 'http', telemetry: false, maxNetworkRetries: 0 });
const stripe = client(key);

/**
 * @param {AsyncIterable<{id: string}>} list
 * @returns {Promise<string[]>}
 */
async function ids(list) {
  const all = [];
  for await (const { id } of list) all.push(id);
  return all;
}

/**
 * @param {Promise<unknown>} request
 * @returns {Promise<string>} The class of the error.
 */
const refusal = (request) => request.then(() => 'accepted', (error) => error.type);

const accounts = await ids(stripe.accounts.list());
const snapshot = await ids(stripe.events.list({ created: { gte: since }, types: ['invoice.paid'], limit: 2 }));
const thin = await ids(stripe.v2.core.events.list({ created: { gte: new Date(since * 1000).toISOString() }, limit: 1 }));
const { body, signature } = webhooks.thin;
const notification = stripe.parseEventNotification(body, signature, secret);

const wanted = { url: 'https://other.example.test/in/a', enabled_events: ['invoice.paid'], connect: true };
const made = await stripe.webhookEndpoints.create(wanted, { idempotencyKey: 'once' });
await stripe.webhookEndpoints.create(wanted, { idempotencyKey: 'once' });
const changed = await stripe.webhookEndpoints.update(made.id, { disabled: true, enabled_events: ['*'] });
const destination = await stripe.v2.core.eventDestinations.create({
  name: 'thin',
  type: 'webhook_endpoint',
  event_payload: 'thin',
  enabled_events: ['v2.core.account.updated'],
  webhook_endpoint: { url: 'https://other.example.test/in/b' },
  include: ['webhook_endpoint.signing_secret'],
});
const urls = [];
for await (const each of stripe.v2.core.eventDestinations.list({ include: ['webhook_endpoint.url'], limit: 2 })) {
  urls.push(each.webhook_endpoint?.url);
}
await stripe.webhookEndpoints.del(made.id);

console.log(
  JSON.stringify({
    snapshot,
    thin,
    connected: await ids(stripe.events.list({}, { stripeAccount: accounts[0] })),
    retrieved: (await stripe.events.retrieve(snapshot[0])).type,
    verified: stripe.webhooks.constructEvent(webhooks.snapshot.body, webhooks.snapshot.signature, secret).id,
    changes: [notification.changes ?? null, (await notification.fetchEvent()).changes],
    secrets: [made.secret, destination.webhook_endpoint?.signing_secret],
    changed: [changed.status, changed.enabled_events, changed.secret ?? null],
    urls,
    left: await ids(stripe.webhookEndpoints.list()),
    refusals: [
      await refusal(client('sk_test_other').events.list()),
      await refusal(stripe.events.list({}, { stripeAccount: 'acct_gone' })),
      await refusal(stripe.events.list({ limit: 101 })),
      await refusal(stripe.events.retrieve('evt_limited')),
    ],
  }),
);
