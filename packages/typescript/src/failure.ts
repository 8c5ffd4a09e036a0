// Describes an error for the gateway, which shows the text in its dashboard and in `deliveries show`.
import { tagOf } from './results.js';

/** Where a handler failed. */
export interface Failure {
  /** The id for `hookgate deliveries show`. */
  delivery: string | undefined;
  /** The job's idempotency key. */
  key: string;
  /** The event type. */
  type: string;
  /** The step or transaction that failed, unless the error came from the code between them. */
  step: string | undefined;
  finishedSteps: readonly string[];
}

const MAX_LINE_LENGTH = 500;
const MAX_CAUSES = 5;
const MAX_FRAMES = 10;
const MAX_FINISHED_STEPS = 20;
const INTERNAL_FRAME = /@hookgate[\\/+]handler|node:(internal|async_hooks)|\(<anonymous>\)/;

const isError = (value: unknown): value is Error => value instanceof Error || tagOf(value) === 'Error';
const oneLine = (text: string): string => text.replace(/\s+/g, ' ').trim().slice(0, MAX_LINE_LENGTH);

/** The error and its causes, with the root cause first. */
export function causesOf(error: unknown): unknown[] {
  const chain = [error];
  while (isError(chain[0]) && chain.length < MAX_CAUSES) {
    // Node reports a failed connection as an `AggregateError` without a message.
    const { cause, errors, name } = chain[0] as AggregateError;
    const next: unknown = cause ?? (name === 'AggregateError' ? errors[0] : undefined);
    if (!next || chain.includes(next)) break;
    chain.unshift(next);
  }
  return chain;
}

export function summary(error: unknown): string {
  if (isError(error)) {
    // Prisma quotes the source code first, and gives the reason last.
    const message = error.name.startsWith('PrismaClient') ? error.message.trim().split('\n').at(-1) : error.message;
    return oneLine(`${error.name}: ${message}`);
  }
  try {
    return oneLine(typeof error === 'string' ? error : (JSON.stringify(error) ?? 'undefined'));
  } catch {
    return `a thrown ${tagOf(error)}`;
  }
}

/** Innermost first. If there are too many, those of libraries make room for the application's. */
function framesOf(chain: unknown[]): string[] {
  const lines = chain.filter(isError).flatMap((error) => error.stack?.split('\n') ?? []);
  const frames = [...new Set(lines.filter((line) => /^\s+at /.test(line) && !INTERNAL_FRAME.test(line)))];
  const kept = frames.filter((frame, index) => frames.length <= MAX_FRAMES || index < 3 || !frame.includes('node_modules'));
  return kept.slice(0, MAX_FRAMES);
}

export function describeFailure(error: unknown, failure?: Failure, callSite?: Error): string {
  const chain = causesOf(error);
  const lines = [summary(chain[0])];

  if (failure?.step !== undefined) lines.push(oneLine(`Failed step: ${failure.step}`));
  if (failure?.finishedSteps.length) {
    const omitted = failure.finishedSteps.length > MAX_FINISHED_STEPS ? '..., ' : '';
    lines.push(oneLine(`Finished steps: ${omitted}${failure.finishedSteps.slice(-MAX_FINISHED_STEPS).join(', ')}`));
  }
  for (const wrapper of chain.slice(1)) lines.push(`Raised as: ${summary(wrapper)}`);

  const frames = framesOf([...chain, callSite]);
  if (frames.length > 0) lines.push('Stack:', ...frames.map((frame) => `  ${oneLine(frame)}`));
  return lines.join('\n');
}
