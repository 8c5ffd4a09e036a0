// Serves @supabase/stripe-sync-engine with Node's own HTTP server. It responds once the event is written, as the
// engine's own server does.
import { createServer } from 'node:http';
import { createRequire } from 'node:module';

// The engine's ES module can't find its migrations, because it uses `__dirname`.
const require = createRequire(import.meta.url);
const { StripeSync, runMigrations } = require('@supabase/stripe-sync-engine');
const Stripe = require('stripe');

const { DATABASE_URL, STRIPE_API_KEY, STRIPE_SECRET, STRIPE_PORT, PORT, REVALIDATE } = process.env;

await runMigrations({ databaseUrl: DATABASE_URL, schema: 'stripe', logger: console });

const sync = new StripeSync({
  poolConfig: { connectionString: DATABASE_URL, max: 20 },
  stripeSecretKey: STRIPE_API_KEY,
  stripeWebhookSecret: STRIPE_SECRET,
  autoExpandLists: true,
  revalidateObjectsViaStripeApi: REVALIDATE ? REVALIDATE.split(',') : [],
});
// The engine has no option for the API's address.
sync.stripe = new Stripe(STRIPE_API_KEY, { protocol: 'http', host: '127.0.0.1', port: STRIPE_PORT, telemetry: false });

const server = createServer({ keepAliveTimeout: 60_000 }, async (request, response) => {
  try {
    const body = Buffer.concat(await request.toArray());
    await sync.processWebhook(body, request.headers['stripe-signature']);
  } catch (error) {
    console.error(error);
    response.statusCode = 500;
  }
  response.end();
});
server.listen(Number(PORT), '127.0.0.1');
