// Reads the fake of GitHub's API with Octokit, and prints what it saw. A test in tests/it/repair/github.rs starts the
// fake and judges the output.
import { createAppAuth } from '@octokit/auth-app';
import { Octokit } from '@octokit/rest';

/**
 * @typedef {object} Input
 * @property {Record<'repository' | 'organization' | 'app', string>} urls The addresses of three fakes.
 * @property {string} token
 * @property {number} appId
 * @property {string} privateKey
 */

/** @type {Input} */
const { urls, token, appId, privateKey } = JSON.parse(process.argv[2]);

/**
 * @param {string} baseUrl
 * @param {number} [installationId]
 */
const asApp = (baseUrl, installationId) =>
  new Octokit({ baseUrl, authStrategy: createAppAuth, auth: { appId, privateKey, ...(installationId && { installationId }) } });

/**
 * Lists all deliveries, reads the newest, and has it sent again.
 * @param {Octokit} octokit
 * @param {typeof octokit.rest.repos | typeof octokit.rest.orgs | typeof octokit.rest.apps} api
 * @param {object} hook The parameters that name the hook.
 */
async function deliveries(octokit, api, hook) {
  const all = await octokit.paginate(api.listWebhookDeliveries, { ...hook, per_page: 2 });
  const newest = { ...hook, delivery_id: all[0].id };
  const { request } = (await api.getWebhookDelivery(newest)).data;
  const { status } = await api.redeliverWebhookDelivery(newest);
  return { guids: all.map(({ guid }) => guid), event: request.headers['X-GitHub-Event'], action: request.payload.action, status };
}

async function ofRepository() {
  const octokit = new Octokit({ baseUrl: urls.repository, auth: token });
  const repository = { owner: 'acme', repo: 'shop' };
  const hooks = await octokit.paginate(octokit.rest.repos.listWebhooks, { ...repository, per_page: 2 });
  return deliveries(octokit, octokit.rest.repos, { ...repository, hook_id: hooks.at(-1).id });
}

async function ofOrganization() {
  const installation = await asApp(urls.organization).rest.apps.getOrgInstallation({ org: 'acme' });
  const octokit = asApp(urls.organization, installation.data.id);
  const [{ id }] = (await octokit.rest.orgs.listWebhooks({ org: 'acme' })).data;
  await octokit.rest.orgs.updateWebhookConfigForOrg({ org: 'acme', hook_id: id, secret: 'changed by Octokit' });
  return deliveries(octokit, octokit.rest.orgs, { org: 'acme', hook_id: id });
}

const app = asApp(urls.app);
const stranger = new Octokit({ baseUrl: urls.repository, auth: 'wrong', log: { ...console, debug() {}, info() {}, error() {} } });
console.log(
  JSON.stringify({
    repository: await ofRepository(),
    organization: await ofOrganization(),
    app: await deliveries(app, app.rest.apps, {}),
    url: (await app.rest.apps.getWebhookConfigForApp()).data.url,
    refusal: await stranger.rest.repos
      .listWebhooks({ owner: 'acme', repo: 'shop' })
      .catch(({ status, response }) => [status, response.data.message]),
  }),
);
