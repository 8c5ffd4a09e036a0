// Tells a Slack channel that the payment of a Stripe invoice has failed.

// Stripe counts in a currency's smallest unit: https://docs.stripe.com/currencies
const WHOLE = ['bif', 'clp', 'djf', 'gnf', 'jpy', 'kmf', 'krw', 'mga', 'pyg', 'rwf', 'vnd', 'vuv', 'xaf', 'xof', 'xpf'];
const THOUSANDTHS = ['bhd', 'jod', 'kwd', 'omr', 'tnd'];

/** @type {import('./hookgate').Transform} */
export default function (event) {
  const invoice = event.body.data.object;
  const digits = WHOLE.includes(invoice.currency) ? 0 : THOUSANDTHS.includes(invoice.currency) ? 3 : 2;
  const amount = `${(invoice.amount_due / 10 ** digits).toFixed(digits)} ${invoice.currency.toUpperCase()}`;
  const customer = invoice.customer_name || invoice.customer_email || invoice.customer;
  const message = `Payment failed: ${amount} from ${customer}, invoice ${invoice.number ?? invoice.id}`;
  // Escaped like this, a name such as <!channel> pings nobody: https://api.slack.com/docs/message-formatting
  const text = message.replaceAll('&', '&amp;').replaceAll('<', '&lt;').replaceAll('>', '&gt;');
  return { body: { text, mrkdwn: false, parse: 'none', unfurl_links: false, unfurl_media: false } };
}
