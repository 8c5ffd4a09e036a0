// Opens a PagerDuty alert for a Stripe dispute, and resolves it when the dispute is closed.
// https://developer.pagerduty.com/docs/events-api-v2/trigger-events/

/** @type {import('./hookgate').Transform} */
export default function (event, env) {
  if (!env.ROUTING_KEY) throw new Error('set ROUTING_KEY in transform_env');
  const dispute = event.body.data.object;
  // While the alert is open, PagerDuty adds each event with this key to it.
  const alert = { routing_key: env.ROUTING_KEY, dedup_key: dispute.id };
  if (event.type === 'charge.dispute.closed') return { body: { ...alert, event_action: 'resolve' } };
  if (event.type !== 'charge.dispute.created') return null;
  // These fields hold nothing that the customer wrote, so neither do the notifications that PagerDuty sends on.
  const { charge, amount, currency, reason } = dispute;
  const payload = {
    summary: `Charge ${charge} is disputed: ${reason}`,
    source: event.source,
    severity: 'warning',
    custom_details: { charge, amount, currency, reason },
  };
  return { body: { ...alert, event_action: 'trigger', payload } };
}
