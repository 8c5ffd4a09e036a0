import { type Dialect, NO_TRANSACTION, type Store, numbered } from './guards.js';

interface Queries {
  $queryRawUnsafe(statement: string, ...values: string[]): PromiseLike<unknown>;
}

interface Client<Tx> {
  $transaction(work: (tx: Tx) => Promise<unknown>, options?: { maxWait?: number; timeout?: number }): Promise<unknown>;
}

/** A store for Prisma Client. `timeout` limits a transaction and the wait for one, in milliseconds. */
export function store<Tx extends Queries>(
  prisma: Client<Tx>,
  { dialect = 'postgresql', timeout = 30_000 }: { dialect?: Dialect; timeout?: number } = {},
): Store<Tx> {
  return {
    dialect,
    transaction: <T>(work: (tx: Tx) => Promise<T>) => prisma.$transaction(work, { timeout, maxWait: timeout }) as Promise<T>,
    async query(tx, statement, values) {
      if ('$connect' in tx && tx.$connect) throw new TypeError(NO_TRANSACTION);
      return (await tx.$queryRawUnsafe(dialect === 'postgresql' ? numbered(statement) : statement, ...values)) as object[];
    },
  };
}
