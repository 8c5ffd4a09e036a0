// The statements for the table `hookgate_guards`.

export type Dialect = 'postgresql' | 'sqlite' | 'mariadb';

/** What connects the receiver to your database. */
export interface Store<Tx> {
  dialect: Dialect;
  /** Whether the store itself keeps `work` from ending the transaction, and notices a rollback. That saves a statement. */
  checksCommit?: boolean;
  /** Commits if `work` succeeds, and rolls back otherwise. */
  transaction<T>(work: (tx: Tx) => Promise<T>): Promise<T>;
  /** Runs a statement, which has `?` for each value, and returns its rows. */
  query(tx: Tx, statement: string, values: string[]): Promise<object[]>;
}

export const FOREVER = 253_402_300_799;
export const NO_TRANSACTION = 'pass a transaction to once(), so that it commits together with your writes';
const SWEPT = 1000;

export const now = (): number => Math.floor(Date.now() / 1000);

/** Replaces each `?` with Postgres' numbered parameter. */
export const numbered = (statement: string): string => statement.split('?').reduce((all, part, n) => `${all}$${n}${part}`);

const valueOf = <T>(row: object): T => JSON.parse(String(Object.values(row)[0])) as T;

export class Guards<Tx> {
  /** For each transaction, the number of results of `once` that nobody has read. In an `if`, a promise is always true. */
  readonly unawaited = new WeakMap<object, number>();
  #turn: Promise<unknown> = Promise.resolve();
  #nextSweep = 0;

  constructor(readonly store: Store<Tx>, readonly keepSeconds: number) {}

  /** SQLite has one writer, and its drivers would wait for the lock on the thread that has to release it. */
  transaction<T>(work: (tx: Tx) => Promise<T>): Promise<T> {
    if (this.store.dialect !== 'sqlite') return this.store.transaction(work);
    const result = this.#turn.then(() => this.store.transaction(work));
    this.#turn = result.catch(() => {});
    return result;
  }

  /** Locks the row and returns its value. If there is none, it gets `value`. */
  take<T>(tx: Tx, id: string, value: T, expiresAt?: number): Promise<T> {
    return this.#upsert(tx, this.#fromNew('expires_at'), id, value, expiresAt);
  }

  /** Changes a row that was taken. */
  put<T>(tx: Tx, id: string, value: T): Promise<T> {
    return this.#upsert(tx, this.#fromNew('value'), id, value);
  }

  /** Whether this call made the row. A rival waits until the first transaction has ended. */
  async isFirst(tx: Tx, id: string, expiresAt?: number): Promise<boolean> {
    const own = crypto.randomUUID();
    return (await this.take(tx, id, own, expiresAt)) === own;
  }

  /** Sets the row to `true` and returns true. If a rollback has removed it, it gets `otherwise`. */
  async close(tx: Tx, id: string, otherwise: unknown): Promise<boolean> {
    return (await this.#upsert(tx, "value = 'true'", id, otherwise)) === true;
  }

  async read<T>(tx: Tx, id: string): Promise<T | undefined> {
    const [row] = await this.store.query(tx, 'select value from hookgate_guards where id = ?', [id]);
    return row && valueOf<T>(row);
  }

  /** Deletes some expired rows. It runs within jobs, because a serverless function has no time between them. */
  async sweep(): Promise<void> {
    if (now() < this.#nextSweep) return;
    this.#nextSweep = now() + 60;
    const expired = `from hookgate_guards where expires_at < ${now()}`;
    const some = this.store.dialect === 'mariadb' ? `limit ${SWEPT}` : `and id in (select id ${expired} limit ${SWEPT})`;
    const deleted = await this.transaction((tx) => this.store.query(tx, `delete ${expired} ${some} returning id`, []));
    if (deleted.length === SWEPT) this.#nextSweep = 0;
  }

  #fromNew(column: string): string {
    return `${column} = ${this.store.dialect === 'mariadb' ? `values(${column})` : `excluded.${column}`}`;
  }

  async #upsert<T>(tx: Tx, assignment: string, id: string, value: T, expiresAt = now() + this.keepSeconds): Promise<T> {
    const otherwise = `${this.store.dialect === 'mariadb' ? 'on duplicate key update' : 'on conflict (id) do update set'} ${assignment}`;
    const statement = `insert into hookgate_guards (id, value, expires_at) values (?, ?, ${expiresAt}) ${otherwise} returning value`;
    // ASCII fits a table of any character set.
    const json = JSON.stringify(value).replace(/[^ -~]/g, (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`);
    const [row] = await this.store.query(tx, statement, [id, json]);
    return valueOf<T>(row ?? {});
  }
}
