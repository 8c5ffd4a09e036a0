// How a job can end, other than by success or an ordinary failure.

/** Throw this to end the job without retries. It is kept as dead, and can be replayed. */
export class Permanent extends Error {
  override name = 'Permanent';
}

/** Throw this to run the job again after `seconds`. For ten minutes in all, that counts as no failure. */
export class Later extends Error {
  override name = 'Later';
  readonly seconds: number;

  constructor(seconds: number, message = 'the handler asked to run later') {
    super(message);
    this.seconds = Math.min(Math.max(Math.ceil(seconds) || 1, 1), 86_400);
  }
}

/** The gateway holds the job until a person answers the question with this id. */
export class Uncertain extends Error {
  override name = 'Uncertain';

  constructor(readonly question: string, message: string) {
    super(message);
  }
}

/** Ends a handler early, and its job as done. */
export class Settled extends Error {}

/** The request reached no handler. */
export class Refused extends Error {
  constructor(readonly status: number, message: string) {
    super(message);
  }
}

export interface Answer {
  status: number;
  text: string;
  headers: Record<string, string>;
}

export function answer(status: number, text: string, headers: Record<string, string> = {}): Answer {
  return { status, text, headers: { 'content-type': 'text/plain; charset=utf-8', ...headers } };
}

export function answerTo(error: unknown): Answer {
  if (error instanceof Refused) return answer(error.status, error.message);
  if (error instanceof Permanent) return answer(422, error.message, { 'hookgate-outcome': 'permanent' });
  if (error instanceof Later) return answer(422, error.message, { 'hookgate-outcome': 'later', 'retry-after': `${error.seconds}` });
  if (error instanceof Uncertain) {
    return answer(422, error.message, { 'hookgate-outcome': 'uncertain', 'hookgate-question': error.question });
  }
  console.error(error);
  const cause = error instanceof Error && error.cause instanceof Error ? `: ${error.cause.message}` : '';
  return answer(500, `${String(error)}${cause}`.slice(0, 10_000));
}
