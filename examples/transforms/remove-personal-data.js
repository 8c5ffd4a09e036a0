// Passes on a Stripe event in its own shape, but only with the fields that are listed here, at any depth.
// A list of what to remove would let through every field that the provider adds later.

const KEPT = new Set([
  ...['id', 'object', 'type', 'api_version', 'created', 'livemode', 'data', 'previous_attributes', 'lines', 'has_more'],
  ...['customer', 'subscription', 'charge', 'payment_intent', 'status', 'billing_reason', 'attempt_count'],
  ...['currency', 'quantity', 'amount', 'amount_due', 'amount_paid', 'amount_refunded', 'amount_remaining'],
]);

/**
 * @param {unknown} value
 * @returns {unknown}
 */
function kept(value) {
  if (Array.isArray(value)) return value.map(kept);
  if (typeof value !== 'object' || value === null) return value;
  const fields = Object.entries(value).filter(([name]) => KEPT.has(name));
  return Object.fromEntries(fields.map(([name, inner]) => [name, kept(inner)]));
}

/** @type {import('./hookgate').Transform} */
export default function (event) {
  return { body: kept(event.body) };
}
