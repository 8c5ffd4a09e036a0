import { type SQL, sql } from 'drizzle-orm';

import { type Dialect, NO_TRANSACTION, type Store } from './guards.js';
import { watching } from './lazy.js';
import { type Lend, lending } from './lend.js';

interface Database<Tx> {
  transaction(work: (tx: Tx) => Promise<unknown>): unknown;
  $client?: object;
}

type Emitter = { [method in 'on' | 'off']: (event: string, listener: (client: Emitter) => unknown) => Emitter };
type Runner = Record<'all' | 'execute', (query: SQL) => Promise<object[] | { rows: object[] }>>;

const ignore = (): void => {};

/** Builders keep their transaction's `session`: https://github.com/drizzle-team/drizzle-orm/blob/main/drizzle-orm/src/pg-core/db.ts */
function withLent<Tx extends object, T>(tx: Tx, lend: Lend, work: (tx: Tx) => Promise<T>): Promise<T> {
  const real = tx as Database<Tx> & Tx & { session: object };
  const transaction = (nested: (tx: Tx) => Promise<unknown>): unknown => real.transaction.call(own, (inner) => withLent(inner, lend, nested));
  const own = Object.create(tx, { session: { value: lend(real.session) }, transaction: { value: transaction, writable: true } }) as Tx;
  return watching((watch) => work(watch(own)));
}

/** A store for Drizzle, with a pool of `pg`, `postgres` or `mysql2`, or with libSQL. */
export function store<Tx extends object>(db: Database<Tx>): Store<Tx> {
  if ('resultKind' in db && db.resultKind === 'sync') throw new TypeError("this driver's transactions can't await: use drizzle-orm/libsql");
  if (db.$client && ('connectionParameters' in db.$client || 'beginTransaction' in db.$client)) {
    throw new TypeError('give Drizzle a pool, because each transaction needs its own connection');
  }
  // Without a listener, a connection of pg that is lost within a transaction would end the process.
  if (db.$client && 'totalCount' in db.$client) (db.$client as unknown as Emitter).on('acquire', (client) => client.off('error', ignore).on('error', ignore));
  const dialect: Dialect = 'all' in db ? 'sqlite' : 'selectDistinctOn' in db ? 'postgresql' : 'mariadb';
  return {
    dialect,
    transaction: <T>(work: (tx: Tx) => Promise<T>) => db.transaction((tx) => lending((lend) => withLent(tx, lend, work))) as Promise<T>,
    async query(tx, statement, values) {
      if (!('rollback' in tx)) throw new TypeError(NO_TRANSACTION);
      const query = sql.join(statement.split('?').map((part, n) => (n === 0 ? sql.raw(part) : sql`${values[n - 1]}${sql.raw(part)}`)));
      const result = await (tx as unknown as Runner)[dialect === 'sqlite' ? 'all' : 'execute'](query);
      return 'rows' in result ? result.rows : dialect === 'mariadb' ? (result[0] as object[]) : result;
    },
  };
}
