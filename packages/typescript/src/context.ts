// What a handler knows about its job, and the rules that keep its effects from happening twice.
import { derived, stepKey } from './crypto.js';
import { type Guards, now } from './guards.js';
import { type Job, parseJson, text } from './job.js';
import { Permanent, Settled, Uncertain } from './outcome.js';

export interface StepOptions {
  /** For how many seconds the other system remembers a key. The default is a day. Write 0 if it ignores keys. */
  keyTtl?: number;
}

/** A call that has begun, or its result. */
type Step = { attempt: string; startedAt: number } | { result?: unknown };
/** The newest event that a lane has written. */
type Place = { version: string | null; sequence: string; run: number; sentAt: number };
/** That the writes have committed. It is `open` if the handler did that itself, and `failed` if it failed afterwards. */
type Completion = true | { attempt: string; open: boolean; failed?: boolean };
type Decision = { happened: boolean; result?: unknown };

const ESCAPED = 'the transaction was committed or rolled back within cx.tx()';
const FAILED = 'writes have committed, and then the handler failed. An approval runs the code after cx.tx() again, but without ' +
  'any value that is set within it. Check whether all took effect';
const PASSED_BY = 'writes have committed, and then the handler failed. It now ends before cx.tx(), so no approval runs the code ' +
  'after that. Check whether it took effect, and do it by hand if it is needed';
const CONFIRMED = 'skipped: a person has confirmed it';

/** Also waits for the list that a `map` returns, whose lazy queries would never run, and throws an error that was returned. */
async function completed(returned: unknown): Promise<unknown> {
  const result: unknown = await returned;
  if (result instanceof Error) throw result;
  return Array.isArray(result) ? Promise.all(result) : result;
}

function storable<T>(step: string, result: T): T {
  try {
    JSON.stringify(result, (_, value: unknown) => {
      if (value instanceof Response) throw new TypeError('it returned a Response, so check its status and read its body');
      return value;
    });
    return result;
  } catch (error) {
    throw new Permanent(`the step "${step}" must return what JSON can hold, such as an id: ${String(error)}`);
  }
}

export class Context<Tx = never> {
  /** The downstream key, which is the same in all retries and replays. */
  readonly key: string;
  readonly type: string;
  readonly source: string;
  readonly tenant: string | undefined;
  /** The ordering key, if the handler has an `order`. */
  readonly lane: string | undefined;
  /** The object that the event describes, if its provider defines one. The id is unique for its type and account. */
  readonly object: { readonly type: string; readonly id: string; readonly account: string | undefined } | undefined;
  /** The number of a forced replay, and otherwise 0. */
  readonly run: number;
  /** This event can't be ordered against another of its object, so fetch the object. */
  readonly ambiguous: boolean;
  /** A newer event of the key may have run already. Within `tx`, this also reflects what your database has seen. */
  outOfOrder: boolean;
  /** Names are in lower case. Only those that begin with `hookgate-` are signed. */
  readonly headers: Readonly<Record<string, string | undefined>>;
  /** If the provider sent a list of events: that JSON with an empty list. */
  readonly around: unknown;

  readonly #job: Job;
  readonly #guards: () => Guards<Tx>;
  readonly #names = new Set<string>();
  readonly #running: Promise<unknown>[] = [];
  readonly #failures: unknown[] = [];
  #hasTransaction = false;
  #hasWritten = false;
  /** Steps begin in turn, because they write one row, and would fail each other under snapshot isolation. */
  #turn: Promise<Step> = Promise.resolve({});

  /** @internal */
  constructor(job: Job, guards: () => Guards<Tx>) {
    [this.#job, this.#guards, this.key, this.headers] = [job, guards, job.key, job.headers];
    this.type = text(job, 'event') ?? '';
    this.source = text(job, 'source') ?? '';
    this.tenant = text(job, 'tenant');
    this.lane = text(job, 'lane');
    const [type, id] = [text(job, 'object-type'), text(job, 'object-id')];
    this.object = type && id ? { type, id, account: text(job, 'object-account') } : undefined;
    this.run = Number(text(job, 'run') ?? 0);
    this.ambiguous = text(job, 'ambiguous') === 'true';
    this.outOfOrder = text(job, 'out-of-order') === 'true';
    this.around = parseJson(job.headers['hookgate-around'] ?? 'null');
  }

  /**
   * Calls another system, which must get `key` as its idempotency key. The result is kept as JSON, and retries and
   * replays get it without a call. A call that has no result after `keyTtl` waits for a person.
   */
  readonly step = <T>(name: string, call: (key: string) => T | PromiseLike<T>, options: StepOptions = {}): Promise<T> =>
    this.#watched(async (guards) => {
      if (this.#hasTransaction) throw new Permanent(`call the step "${name}" before cx.tx(), which completes the event`);
      if (this.#names.has(name)) throw new Permanent(`two steps are named "${name}": number those in a loop`);
      this.#names.add(name);
      await this.#checkAge(guards);
      const key = await stepKey(this.key, name);
      const own = { attempt: crypto.randomUUID(), startedAt: now() };
      const begin = async (tx: Tx): Promise<Step> => {
        const found = await guards.take<Step>(tx, key, own);
        if (!('attempt' in found)) return found;
        await this.#checkOrder(guards, tx, false);
        await this.#list(guards, tx, name, true);
        if (found.attempt === own.attempt || Math.abs(now() - found.startedAt) < (options.keyTtl ?? 86_400)) return found;
        const { happened, result } = this.#ask(found.attempt, `the step "${name}" began its call at ${new Date(found.startedAt * 1000).toISOString()} ` +
          `with the idempotency key ${key}, and has no result. It may still be running: once it can't be, check whether it took effect`);
        return guards.put<Step>(tx, key, happened ? { result } : own);
      };
      let step = await (this.#turn = this.#turn.then(() => guards.transaction(begin)));
      if ('attempt' in step) {
        const made = { result: storable(name, await completed(call(key))) };
        step = await guards.transaction(async (tx) => {
          const found = await guards.take<Step>(tx, key, made);
          return 'attempt' in found ? guards.put<Step>(tx, key, made) : found;
        });
      }
      return (step as { result: T }).result;
    });

  /**
   * Runs `work` in a transaction, unless it has committed for this event already. Under `order = "latest"`, an event
   * that is older than the last one written ends here.
   */
  readonly tx = (work: (tx: Tx) => unknown): Promise<void> =>
    this.#watched(async (guards) => {
      if (this.#hasTransaction) throw new Permanent('a handler has one cx.tx(): put all writes into it');
      this.#hasTransaction = true;
      await this.#checkAge(guards);
      const id = await this.#completion();
      this.#hasWritten = await guards.transaction(async (tx) => {
        const own = { attempt: crypto.randomUUID(), open: !guards.store.checksCommit };
        const found = await guards.take<Completion>(tx, id, own);
        if (found === true) return false;
        if (found.failed && this.#ask(found.attempt, FAILED).happened) throw new Settled(CONFIRMED);
        if (found.attempt !== own.attempt) {
          if (!found.open || this.#ask(found.attempt, `${ESCAPED}. Check whether all of its writes took effect`).happened) return false;
          await guards.put(tx, id, own);
        }
        await this.#checkOrder(guards, tx, true);
        await completed(work(tx));
        if ((guards.unawaited.get(Object(tx) as object) ?? 0) > 0) throw new Error('once() needs an `await`');
        if (this.#failures.length > 0) throw this.#failures[0];
        if (own.open && !(await guards.close(tx, id, own))) throw new Permanent(ESCAPED);
        return true;
      });
    });

  /** @internal Runs the handler, and waits for what it forgot to await. Returns a note for the job's history. */
  async perform(handler: () => unknown): Promise<string> {
    try {
      const result = await completed(handler());
      if (result instanceof Response && !result.ok) throw new Error(`the handler returned a response with the status ${result.status}`);
    } catch (error) {
      throw this.#failures.find((it) => it instanceof Uncertain || it instanceof Settled) ?? error;
    } finally {
      for (const running of this.#running) await running;
    }
    if (this.#failures.length > 0) throw this.#failures[0];
    return this.#hasTransaction && !this.#hasWritten ? 'skipped cx.tx(): its writes have committed before' : '';
  }

  /** @internal After a commit, the next attempt would skip the transaction, and might take the job for done. */
  async noteFailure(error: unknown): Promise<void> {
    if (!this.#hasWritten && !(this.#hasTransaction && error instanceof Permanent)) return;
    const [guards, id] = [this.#guards(), await this.#completion()];
    await guards.transaction(async (tx) => {
      const row = await guards.read<Completion>(tx, id);
      if (row === true || row?.open === false) await guards.put<Completion>(tx, id, { attempt: crypto.randomUUID(), open: false, failed: true });
    });
  }

  /** @internal Asks about what an earlier attempt left open, and this one has passed by. */
  async checkLeftOpen(guards: Guards<Tx>): Promise<void> {
    if (text(this.#job, 'attempt') === '1') return;
    if (!this.#hasTransaction) {
      const row = await guards.transaction(async (tx) => guards.read<Completion>(tx, await this.#completion()));
      if (row !== true && row?.failed) this.#ask(row.attempt, PASSED_BY);
    }
    const list = await derived('hookgate steps 1', this.key);
    for (const name of (await guards.transaction((tx) => guards.read<string[]>(tx, list))) ?? []) {
      const key = await stepKey(this.key, name);
      await guards.transaction(async (tx) => {
        const step = await guards.read<Step>(tx, key);
        if (!step || !('attempt' in step)) return;
        const question = await derived('hookgate question 1', this.key, `${this.run}`, step.attempt);
        const { happened, result } = this.#ask(question, `the step "${name}" with the idempotency key ${key} has no result, and the handler ` +
          'no longer gets there, so no approval makes that call. Check whether it took effect, and make it by hand if it is needed');
        if (happened) await guards.put(tx, key, { result });
        await this.#list(guards, tx, name, false);
      });
    }
  }

  /** Keeps the names of the steps that the job has begun. */
  async #list(guards: Guards<Tx>, tx: Tx, name: string, isListed: boolean): Promise<void> {
    const id = await derived('hookgate steps 1', this.key);
    const names = await guards.take(tx, id, [name]);
    if (names.includes(name) !== isListed) await guards.put(tx, id, isListed ? [...names, name] : names.filter((it) => it !== name));
  }

  async #completion(): Promise<string> {
    return this.run ? derived('hookgate run 1', this.key, `${this.run}`) : this.key;
  }

  /** A step or transaction that fails has an unknown effect, so its job fails even if the handler goes on. */
  #watched<T>(work: (guards: Guards<Tx>) => Promise<T>): Promise<T> {
    const result = (async () => {
      if (this.#failures.length > 0) throw this.#failures[0];
      return work(this.#guards());
    })();
    this.#running.push(result.catch((error: unknown) => this.#failures.push(error)));
    return result;
  }

  /** Returns a person's answer, or holds the job until there is one. */
  #ask(question: string, message: string): Decision {
    const decisions = parseJson(this.headers['hookgate-decisions'] || '{}') as Record<string, Decision>;
    const decision = decisions[question];
    if (!decision) throw new Uncertain(question, message);
    return decision;
  }

  async #askToRun(about: string, message: string): Promise<void> {
    const question = await derived('hookgate question 1', this.key, `${this.run}`, about);
    if (this.#ask(question, message).happened) throw new Settled(CONFIRMED);
  }

  async #checkAge({ keepSeconds }: Guards<Tx>): Promise<void> {
    if (!(now() - Number(text(this.#job, 'received-at')) >= keepSeconds)) return;
    await this.#askToRun('age', 'this event is older than `keepDays`, so its guards may be gone. Check whether it took effect');
  }

  async #checkOrder(guards: Guards<Tx>, tx: Tx, writes: boolean): Promise<void> {
    const [lane, sequence] = [text(this.#job, 'lane-id'), text(this.#job, 'sequence')];
    if (!lane || !sequence) return;
    const isLatest = text(this.#job, 'order') === 'latest';
    const own: Place = { version: (isLatest && text(this.#job, 'version')) || null, sequence, run: this.run, sentAt: this.#job.sentAt };
    const last = await (writes ? guards.take(tx, lane, own) : guards.read<Place>(tx, lane));
    if (isLatest && this.outOfOrder && (!last || (last.run === this.run && last.sequence === sequence))) {
      await this.#askToRun('first', 'the gateway may have run a newer event of this key. Check whether the newest state took effect');
    }
    if (!last || (own.version === last.version && own.sequence === last.sequence)) return;
    const byVersion = own.version && last.version && BigInt(own.version) - BigInt(last.version);
    if ((byVersion || BigInt(own.sequence) - BigInt(last.sequence)) < 0n) {
      const isExpected = this.outOfOrder || this.run > 0;
      // The gateway has probably given this attempt up. If it has not, its retry passes.
      if (!isExpected && own.sentAt <= last.sentAt) throw new Error('a newer event of the key has overtaken this attempt');
      this.outOfOrder = true;
      if (!isLatest) return;
      if (isExpected) throw new Settled('skipped: a newer event of the key has been written');
      await this.#askToRun(last.sequence, 'the gateway takes this event for the newest of its key, but the application has written ' +
        'one with a higher version or sequence, as after a restore or a change of `version`. Check whether the newest state took effect');
    } else if (this.run > 0 && byVersion === 0n) {
      // The gateway may have skipped it as the older of the two, although it came later.
      await this.#askToRun(last.sequence, 'this replay would overwrite another event of the same version. Check whether the newest state took effect');
    }
    if (writes) await guards.put(tx, lane, own);
  }
}
