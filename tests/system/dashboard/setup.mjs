// For `node --test --test-global-setup`: creates one migrated database, which each test file then copies.
import { execFileSync } from 'node:child_process';
import { appendFileSync, chmodSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

let folder;

export function globalSetup() {
  folder = mkdtempSync(join(tmpdir(), 'hookgate-dashboard-'));
  // Under root, Postgres runs as another user, who needs access to the folder.
  chmodSync(folder, 0o755);

  const data = join(folder, 'data');
  writeFileSync(join(folder, 'hookgate.toml'), `[database]\ndata = "${data}"\n`);
  execFileSync(process.env.HOOKGATE_BINARY, ['migrate'], { cwd: folder });
  appendFileSync(join(data, 'postgres/postgresql.auto.conf'), 'fsync = off\nfull_page_writes = off\nautovacuum = off\n');

  process.env.DASHBOARD_DATA_TEMPLATE = data;
  // Each file runs in its own process, which would otherwise compile Playwright again.
  process.env.NODE_COMPILE_CACHE = join(folder, 'node-cache');
}

export function globalTeardown() {
  rmSync(folder, { recursive: true, force: true });
}
