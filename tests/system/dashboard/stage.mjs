// Sets up a gateway, a mock application and a browser for the tests.
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { chmodSync, existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';

import { chromium } from 'playwright-core';

import { Gateway } from '../interop/gateway.mjs';
import { Application } from './application.mjs';
import { secrets } from './events.mjs';

export const tokens = { reader: 'reader-token-of-these-tests', anna: 'operator-token-of-these-tests', olga: 'admin-token-of-these-tests' };

/** How long a test waits for something. Only a failing test should reach it, even on a busy machine. */
export const TIMEOUT_SECONDS = 180;

// The headless shell is Chromium without the toolbars, which the full browser builds for every session even if headless:
// https://developer.chrome.com/blog/chrome-headless-shell
const SHELL = '/usr/bin/chromium-headless-shell';
const BROWSER = process.env.CHROMIUM ?? (existsSync(SHELL) ? SHELL : '/usr/bin/chromium');

export function launchBrowser() {
  // Chromium's sandbox does not work for root, and CI runs as root.
  const args = process.getuid() === 0 ? ['--no-sandbox'] : [];
  return chromium.launch({ executablePath: BROWSER, args });
}

export class Stage {
  #folder = mkdtempSync(join(tmpdir(), 'hookgate-dashboard-'));

  /**
   * If `hasTokens` is false, every local caller has the admin role. `more` gives further tables for the application's URL.
   * `speedup` divides the gateway's fixed intervals.
   * @param {{ hasTokens?: boolean, more?: (application: string) => string, speedup?: number }} options
   */
  static async open({ hasTokens = true, more = () => '', speedup = 1 } = {}) {
    const stage = new Stage();
    // If root starts the gateway, its Postgres runs as another user, who needs access to the folder.
    chmodSync(stage.#folder, 0o755);
    const data = join(stage.#folder, 'data');
    // `setup.mjs` provides this. Without it, the gateway creates and migrates its own database.
    const template = process.env.DASHBOARD_DATA_TEMPLATE;
    if (template) execFileSync('cp', ['-a', template, data]);

    stage.application = await Application.start();
    const toml = configuration(data, stage.application.url, hasTokens) + more(stage.application.url);
    const env = { ...secrets, READER: tokens.reader, ANNA: tokens.anna, OLGA: tokens.olga, SEALING: randomBytes(32).toString('base64') };
    env.HOOKGATE_TEST_SPEEDUP = String(speedup);
    stage.gateway = await Gateway.run({ binary: process.env.HOOKGATE_BINARY, folder: stage.#folder, toml, env });
    stage.browser = await launchBrowser();
    return stage;
  }

  async close() {
    await this.browser?.close();
    await this.gateway?.stop();
    this.application?.stop();
    rmSync(this.#folder, { recursive: true, force: true });
  }

  /** Closes every browser session. A page that stays open keeps polling the gateway during later tests. */
  async closeSessions() {
    await Promise.all(this.browser.contexts().map((context) => context.close()));
  }

  /** The folder that contains the socket of the gateway's embedded Postgres. */
  get socket() {
    return join(this.#folder, 'data', 'socket');
  }

  /** Runs SQL in the gateway's database, and returns the rows as text. */
  sql(command) {
    const options = ['--quiet', '--tuples-only', '--no-align', '--host', this.socket, '--username', 'hookgate'];
    return execFileSync('psql', [...options, '--command', command], { encoding: 'utf8' }).trim();
  }

  /** Edits the configuration file. The change takes effect at the gateway's next reload. */
  configure(change) {
    const file = join(this.#folder, 'hookgate.toml');
    writeFileSync(file, change(readFileSync(file, 'utf8')));
  }

  /** Sends a webhook, and returns the gateway's status and the delivery's id. */
  send({ source, body, headers }) {
    return this.gateway.post(source, body, headers);
  }

  /** Posts to the API as `anna`, and returns the answer. */
  async command(path, body) {
    const headers = { authorization: `Bearer ${tokens.anna}`, 'content-type': 'application/json' };
    const url = new URL(`api/v1/${path}`, this.gateway.operator);
    const response = await fetch(url, { method: 'POST', headers, body: body && JSON.stringify(body) });
    if (!response.ok) throw new Error(`${path}: ${response.status} ${await response.text()}`);
    return response.json().catch(() => undefined);
  }

  /** Opens an empty page in a new browser session. If `name` is given, the session is logged in with the token of that name. */
  async session(name, options = {}) {
    const context = await this.browser.newContext({ viewport: { width: 1280, height: 860 }, ...options });
    // If DASHBOARD_FOLDER is set, serve the dashboard's files from there, so that editing them needs no rebuild.
    const folder = process.env.DASHBOARD_FOLDER;
    const path = (route) => join(folder, new URL(route.request().url()).pathname.split('/dashboard/')[1]);
    if (folder) await context.route('**/dashboard/**', (route) => route.fulfill({ path: path(route) }));
    context.setDefaultTimeout(TIMEOUT_SECONDS * 1000);
    if (name) await context.request.post(`${this.gateway.operator}login`, { data: { token: tokens[name] }, failOnStatusCode: true });
    return context.newPage();
  }

  /** Opens the dashboard in a new `session`. It shows the overview, or the login if no `name` is given. */
  async dashboard(name, options = {}) {
    const page = await this.session(name, options);
    await page.goto(this.gateway.operator);
    if (name) await page.getByRole('heading', { name: 'Overview' }).waitFor();
    return page;
  }

  /** Makes a page load its data now, as its timer would. */
  refresh(page) {
    return page.evaluate(async () => (await import('./dashboard/refresh.js')).refresh());
  }

  /** Polls `holds` until it returns a truthy value. `holds` runs in Node, not in the browser. */
  async until(what, holds) {
    const began = Date.now();
    for (let waited = 0; waited < TIMEOUT_SECONDS * 1000; waited = Date.now() - began) {
      const found = await holds();
      if (found) return found;
      // Back off, because most polls start `psql` or load all of a page's data.
      await setTimeout(Math.min(50 + waited / 4, 2000));
    }
    throw new Error(`${what}: not within ${TIMEOUT_SECONDS} s`);
  }

  /** Loads a page of the dashboard, and waits until it shows its data. */
  async visit(page, hash, heading) {
    // Load a blank page first, because the browser keeps the old page if only the URL's hash changes.
    if (page.url() !== 'about:blank') await page.goto('about:blank');
    await page.goto(`${this.gateway.operator}#/${hash}`);
    await page.getByRole('heading', { level: 1, name: heading }).waitFor();
  }

  /** Like `visit`, but within the open dashboard, as a link would. That costs half as much, and keeps what the pages have cached. */
  async navigate(page, hash, heading) {
    await page.evaluate(async (hash) => {
      const changed = new Promise((resolve) => addEventListener('hashchange', resolve, { once: true }));
      const before = location.href;
      location.hash = hash;
      if (location.href !== before) await changed;
    }, `#/${hash}`);
    await page.locator('main:not(.loading)').getByRole('heading', { level: 1, name: heading }).waitFor();
  }
}

function configuration(data, application, hasTokens) {
  const source = (name, more = `provider = "${name}"`) =>
    `[source.${name}]\n${more}\nsecrets = [{ env = "${name.toUpperCase()}" }]\n`;
  const forward = (name, from, more) =>
    `[[forward]]\nname = "${name}"\nfrom = "${from}"\nto = "${application}/${name}"\nsign = "none"\n${more}\n`;
  const token = (name, role) =>
    `[[operator.token]]\nname = "${name}"\nrole = "${role}"\nsecret = { env = "${name.toUpperCase()}" }\n`;
  return [
    '[server]\ningest = "127.0.0.1:0"\noperator = "127.0.0.1:0"\npublic_url = "https://hooks.acme.example"\n',
    `[database]\ndata = "${data}"\n`,
    hasTokens ? token('reader', 'read') + token('anna', 'operate') + token('olga', 'admin') : '',
    '[secrets]\nsealing_key = { env = "SEALING" }\n',
    source('stripe'),
    source('github'),
    source('shopify'),
    source('partner', 'provider = "hmac"'),
    '[source.partner.hmac]\nheader = "x-partner-signature"\nprefix = "sha256="\ndelivery_id = "header:x-partner-delivery"\n' +
      'event_type = "json:/type"\nordering_key = "json:/data/id"\n',
    '[source.store]\nprovider = "github"\ntemplate = true\n',
    forward('billing', 'stripe', 'events = ["invoice.*"]\norder = "lane"\non_failure = "halt"\nattempts = 5'),
    forward('shipping', 'partner', 'attempts = 1'),
    forward('archive', '*', ''),
    forward('payout', 'partner', 'events = ["payout.*"]\nhold = true\nidempotent = true\nkey_ttl = "0s"\nretry = ["10ms"]'),
  ].join('\n');
}
