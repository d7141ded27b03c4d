// Adds the SQL edition and the license from the repository, so that no copy has to be committed.
import { copyFileSync } from 'node:fs';

copyFileSync('../../sql/hosted/idempotency.sql', 'dist/idempotency.sql');
copyFileSync('../../LICENSE', 'dist/LICENSE');
