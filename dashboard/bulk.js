// Replays many deliveries: first a plan, then a confirmation.
import { attempt, confirm, notify } from './act.js';
import { post } from './api.js';
import { h } from './dom.js';
import { count, duration, many, when } from './format.js';
import { badge, table } from './parts.js';
import { refresh } from './refresh.js';
import { to } from './route.js';

/**
 * @typedef {{filter: Record<string, unknown>, force?: boolean, reason?: string}} Request
 * @typedef {{deliveries: number, done: number, unguarded: number, oldest: string, newest: string, seconds: number,
 *   uncertain: number, uncertain_ids?: string[],
 *   handlers: {handler: string, state: string, deliveries: number, replayed: boolean}[]}} Plan
 */

/**
 * Shows the plan of a replay, and calls `started` if the user starts it. If deliveries were chosen by id and all are
 * finished, only a forced replay would do anything, so that is offered.
 *
 * @param {Request} request
 * @param {() => void} started
 */
export async function planReplay(request, started) {
  await attempt(async () => {
    /** @type {Plan} */
    const plan = await post('replays', { ...request, plan: true });
    const isOver = request.filter.ids && !request.force && plan.deliveries === 0 && plan.done > 0 && !plan.uncertain;
    if (isOver) await planReplay({ ...request, force: true }, started);
    else offer(request, plan, started);
  });
}

/**
 * Shows the result of the dry run. To start the replay, the user must type the number of deliveries.
 *
 * @type {(request: Request, plan: Plan, started: () => void) => void}
 */
function offer(request, plan, started) {
  const unguarded =
    plan.unguarded > 0 &&
    `The guards of ${many(plan.unguarded, 'restored delivery', 'restored deliveries')} have expired, so handlers may repeat their effects.${
      request.force ? '' : ' These run only with “Also run finished handlers again”.'
    }`;
  const uncertain =
    plan.uncertain > 0 &&
    `${many(plan.uncertain, 'delivery has', 'deliveries have')} a dead job that may have had its effect. Such jobs stay: check each, and replay it from its page.`;
  if (plan.deliveries === 0) {
    notify(uncertain || unguarded || 'No delivery has anything to run again.');
    return;
  }
  const rows = plan.handlers.map(({ handler, state, deliveries, replayed }) => [
    handler,
    badge(state),
    count(deliveries),
    replayed ? 'runs' : 'stays',
  ]);
  const [first, last] = [when(plan.oldest), when(plan.newest)];
  const span = first === last ? `at ${first}` : `from ${first} to ${last}`;
  const content = [
    h(
      'p',
      null,
      'Runs ',
      h('b', null, many(plan.deliveries, 'delivery', 'deliveries')),
      ` again, received ${span}. It takes about ${duration(plan.seconds)}.`,
    ),
    request.force && h('p', null, 'Handlers that have finished run again too.'),
    unguarded && h('p', null, unguarded),
    uncertain && h('p', null, uncertain),
    uncertain &&
      h(
        'ul',
        null,
        (plan.uncertain_ids ?? []).map((id) => h('li', null, h('a', { href: to('deliveries', id), target: '_blank' }, id))),
      ),
    table('Plan', ['Handler', 'Now', '>Deliveries', 'In the replay'], rows),
    h(
      'label',
      null,
      `To confirm, type ${plan.deliveries}`,
      h('input', {
        name: 'count',
        inputmode: 'numeric',
        autocomplete: 'off',
        autofocus: true,
        required: true,
        pattern: String(plan.deliveries),
      }),
    ),
  ];
  confirm({
    title: 'Replay these deliveries',
    content,
    words: 'Start the replay',
    run: async () => {
      const { id } = await post('replays', { ...request, count: plan.deliveries });
      notify(`Replay ${id} has started`);
      started();
      await refresh();
    },
  });
}
