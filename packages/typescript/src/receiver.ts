// Gives each job to its handler, from whichever framework it comes.
import { Context } from './context.js';
import { type Bytes, type Fields, concat, derived, importSecrets, utf8, verified } from './crypto.js';
import type { ByType, Pattern, Payload } from './events.js';
import { FOREVER, Guards, type Store, now } from './guards.js';
import { type Job, jobsOf, payload } from './job.js';
import { type Answer, Settled, answer, answerTo } from './outcome.js';
import { type PullOptions, pull } from './pull.js';

export interface Options<Tx> {
  /** The forward's `secret`, or several during a rotation. A pull worker needs none. */
  secret?: string | readonly (string | undefined)[] | undefined;
  /** Your database. `tx`, `step` and `once` need it. */
  store?: Store<Tx>;
  /** How long the rows of `tx` and `step` are kept. The default is 100. An older event waits for a person. */
  keepDays?: number;
}

export type Handler<Event, Tx = never> = (event: Event, cx: Context<Tx>) => unknown;

interface NodeRequest extends AsyncIterable<Uint8Array> {
  headers: Record<string, string | string[] | undefined>;
  body?: unknown;
}

interface NodeResponse {
  writeHead(status: number, headers: Record<string, string>): unknown;
  end(text: string): unknown;
}

export function receiver<Tx = never>(options: Options<Tx> = {}): Receiver<Record<string, Record<string, unknown>>, Tx> {
  return new Receiver(options);
}

export class Receiver<Events, Tx = never> {
  readonly #handlers = new Map<string, Handler<never, Tx>>();
  readonly #secrets: readonly (string | undefined)[];
  readonly #guards: Guards<Tx> | undefined;
  readonly #unhandled = new Set<string>();
  #keys: CryptoKey[] | undefined;

  constructor({ secret, store, keepDays = 100 }: Options<Tx>) {
    if (!(keepDays >= 1 && keepDays <= 36_500)) throw new RangeError('`keepDays` must be from 1 to 36500');
    this.#secrets = [secret].flat();
    this.#guards = store && new Guards(store, Math.ceil(keepDays * 86_400));
  }

  /** Gives the events a provider's types, as in `.of<Stripe.Event>()`. */
  of<Typed>(): Receiver<ByType<Typed>, Tx> {
    return this as unknown as Receiver<ByType<Typed>, Tx>;
  }

  /** An event goes to one handler: that of its type, or else that of its longest prefix. Without any, it is ignored. */
  on<P extends Pattern<Events>>(types: P | readonly P[], handler: Handler<Payload<Events, P>, Tx>): this {
    for (const type of typeof types === 'string' ? [types] : types) {
      if (type.slice(0, -1).includes('*')) throw new Error(`"${type}" would match nothing: * can stand only at the end`);
      if (this.#handlers.has(type)) throw new Error(`"${type}" has a handler already`);
      this.#handlers.set(type, handler);
    }
    return this;
  }

  /** Whether this transaction is the first ever to commit with this business key. It also works outside handlers. */
  once(tx: Tx, scope: string, key: string): PromiseLike<boolean> {
    if (!key || typeof key !== 'string') throw new TypeError(`the key of once("${scope}") must be a string that is not empty`);
    const [guards, owner] = [this.#needGuards(), Object(tx) as object];
    const count = (more: number): unknown => guards.unawaited.set(owner, (guards.unawaited.get(owner) ?? 0) + more);
    const claim = async (): Promise<boolean> => {
      count(-1);
      return guards.isFirst(tx, await derived('hookgate once 1', scope, key), FOREVER);
    };
    let result: Promise<boolean> | undefined;
    count(1);
    // Only the transaction of cx.tx() itself can be rolled back for this.
    setTimeout(() => result === undefined && console.error(`once("${scope}") has guarded nothing, because it lacks an \`await\``));
    return { then: (fulfilled, rejected) => (result ??= claim()).then(fulfilled, rejected) };
  }

  /** For Next.js, Hono, Bun, Deno and Workers. */
  readonly fetch = async (request: Request): Promise<Response> => {
    const read = async (): Promise<Bytes> => new Uint8Array(request.bodyUsed ? new ArrayBuffer(0) : await request.arrayBuffer());
    const { status, text, headers } = await this.#receive(Object.fromEntries(request.headers), read);
    return new Response(text, { status, headers });
  };

  /** For Express and `node:http`. Mount it before `express.json()`. */
  readonly express = async (request: NodeRequest, response: NodeResponse): Promise<void> => {
    const { status, text, headers } = await this.#receive(request.headers as Fields, async () => {
      if (request.body instanceof Uint8Array) return concat([request.body]);
      const chunks: Uint8Array[] = [];
      for await (const chunk of request) chunks.push(chunk);
      return concat(chunks);
    });
    response.writeHead(status, headers);
    response.end(text);
  };

  /** Runs the jobs of a `[[pull]]`. Once `signal` aborts, it finishes those that it has, and returns. */
  pull(options: PullOptions): Promise<void> {
    return pull(options, (job) => this.#run(job).then((text) => answer(200, text), answerTo));
  }

  /** Runs a handler in your own test, and throws what it throws. Calls with one `id` are attempts of one event. */
  async test(type: keyof Events & string, event: unknown, options: { id?: string; headers?: Fields } = {}): Promise<void> {
    if (!this.#handlerOf(type)) throw new Error(`"${type}" has no handler`);
    const key = await derived('hookgate test 1', options.id ?? crypto.randomUUID());
    const headers = { 'hookgate-event': encodeURIComponent(type), 'hookgate-attempt': options.id ? undefined : '1', ...options.headers };
    await this.#run({ key, headers, body: utf8(JSON.stringify(event)), sentAt: now() });
  }

  async #receive(headers: Fields, read: () => Promise<Bytes>): Promise<Answer> {
    try {
      this.#keys ??= await importSecrets(this.#secrets);
      const notes = [];
      for (const job of await jobsOf(headers, await verified(this.#keys, headers, read))) notes.push(await this.#run(job));
      return answer(200, notes.length === 1 ? notes.join() : '');
    } catch (error) {
      return answerTo(error);
    }
  }

  /** Returns a note for the job's history. The log has it too, because that of a batch or a pull job keeps none. */
  async #run(job: Job): Promise<string> {
    const cx = new Context(job, () => this.#needGuards());
    if (this.#handlers.size === 0) throw new Error('the receiver has no handlers: import the module that defines them');
    const handler = this.#handlerOf(cx.type);
    let note = 'skipped: no handler takes this type';
    try {
      if (handler) note = await cx.perform(() => handler(payload(job) as never, cx));
    } catch (error) {
      await cx.noteFailure(error).catch(console.error);
      if (!(error instanceof Settled)) throw error;
      note = error.message;
    }
    if (this.#guards) await cx.checkLeftOpen(this.#guards);
    if (note && !this.#unhandled.has(cx.type)) console.warn(`hookgate: ${JSON.stringify(cx.type)} ${cx.key} ${note}`);
    if (!handler && this.#unhandled.size < 1000) this.#unhandled.add(cx.type);
    await this.#guards?.sweep().catch((error: unknown) => console.error('expired rows of hookgate_guards were not deleted:', error));
    return note;
  }

  #handlerOf(type: string): Handler<never, Tx> | undefined {
    let handler = this.#handlers.get(type);
    for (let length = type.length; !handler && length >= 0; length--) handler = this.#handlers.get(`${type.slice(0, length)}*`);
    return handler;
  }

  #needGuards(): Guards<Tx> {
    if (!this.#guards) throw new Error('tx, step and once need a database: give the receiver a `store`');
    return this.#guards;
  }
}
