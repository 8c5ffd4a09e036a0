// The statements for the table `hookgate_guards`.

export type Dialect = 'postgresql' | 'sqlite' | 'mariadb';

/** What connects the receiver to your database. */
export interface Store<Tx> {
  dialect: Dialect;
  /** Whether `transaction` fails if the database has rolled back instead of committing. That saves a statement. */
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

export class Guards<Tx> {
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
    return this.#upsert(tx, 'expires_at', id, value, expiresAt);
  }

  /** Changes a row that was taken. */
  put<T>(tx: Tx, id: string, value: T): Promise<T> {
    return this.#upsert(tx, 'value', id, value);
  }

  /** Whether this call made the row. A rival waits until the first transaction has ended. */
  async isFirst(tx: Tx, id: string, expiresAt?: number): Promise<boolean> {
    const own = crypto.randomUUID();
    return (await this.take(tx, id, own, expiresAt)) === own;
  }

  async has(tx: Tx, id: string): Promise<boolean> {
    return (await this.store.query(tx, 'select id from hookgate_guards where id = ?', [id])).length > 0;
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

  async #upsert<T>(tx: Tx, column: string, id: string, value: T, expiresAt = now() + this.keepSeconds): Promise<T> {
    const otherwise = this.store.dialect === 'mariadb'
      ? `on duplicate key update ${column} = values(${column})`
      : `on conflict (id) do update set ${column} = excluded.${column}`;
    const statement = `insert into hookgate_guards (id, value, expires_at) values (?, ?, ${expiresAt}) ${otherwise} returning value`;
    // ASCII fits a table of any character set.
    const json = JSON.stringify(value).replace(/[^ -~]/g, (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`);
    const [row] = await this.store.query(tx, statement, [id, json]);
    return JSON.parse(String(Object.values(row ?? {})[0])) as T;
  }
}
