/* Reads a freed chunk when it is loaded. Valgrind sees that only if the server was built with USE_VALGRIND. */
#include "postgres.h"

#include "fmgr.h"

PG_MODULE_MAGIC;

void
_PG_init(void)
{
	char	   *chunk = palloc0(64);

	pfree(chunk);
	elog(LOG, "read the freed byte %d", chunk[32]);
}
