/* Exhausts a backend's memory under a real limit, for test_no_memory.py. */
#include "postgres.h"

#include <malloc.h>
#include <sys/resource.h>
#include <unistd.h>

#include "access/xact.h"
#include "fmgr.h"
#include "utils/inval.h"
#include "utils/memutils.h"

PG_MODULE_MAGIC;

/* Uses up a context and its descendants, except for `spare` chunks of each small size. */
static void
fill_tree(MemoryContext context, int spare)
{
	void	   *kept[1000];
	int			count = 0;

	for (MemoryContext child = context->firstchild; child; child = child->nextchild)
		fill_tree(child, spare);
	for (int n = 0; n < spare; n++)
		for (int size = 8; size <= 512; size *= 2)
			if ((kept[count] = MemoryContextAllocExtended(context, size, MCXT_ALLOC_NO_OOM)))
				count++;
	for (int size = 1024; size >= 8; size /= 2)
		while (MemoryContextAllocExtended(context, size, MCXT_ALLOC_NO_OOM));
	while (count)
		pfree(kept[--count]);
}

/* Forbids the address space to grow, and fills the memory of the transaction and the statement. Returns 1. */
PG_FUNCTION_INFO_V1(fill);
Datum
fill(PG_FUNCTION_ARGS)
{
	struct rlimit limit;
	long		pages;
	FILE	   *status;

	/* The server keeps up to 100 deleted contexts for reuse, which would let pgrx create one without memory. */
	for (int n = 0; n < 100; n++)
		AllocSetContextCreate(TopTransactionContext, "unused", ALLOCSET_SMALL_SIZES);
	status = fopen("/proc/self/statm", "r");
	if (!status || fscanf(status, "%ld", &pages) != 1 || fclose(status) || getrlimit(RLIMIT_AS, &limit))
		elog(ERROR, "could not read the size of the address space");
	limit.rlim_cur = pages * getpagesize();
	if (setrlimit(RLIMIT_AS, &limit))
		elog(ERROR, "could not limit the address space");
	/* The transaction's context comes first, so that it takes all free memory, and holds it until COMMIT. */
	fill_tree(TopTransactionContext, PG_GETARG_INT32(0));
	if (PortalContext)
		fill_tree(PortalContext, PG_GETARG_INT32(0));
	PG_RETURN_INT32(1);
}

static void
fill_before_commit(XactEvent event, void *spare)
{
	if (event == XACT_EVENT_PRE_COMMIT || event == XACT_EVENT_PRE_PREPARE)
		DirectFunctionCall1(fill, PointerGetDatum(spare));
}

/* Calls fill() just before the extension's own callback, which was registered earlier. */
PG_FUNCTION_INFO_V1(fill_at_commit);
Datum
fill_at_commit(PG_FUNCTION_ARGS)
{
	RegisterXactCallback(fill_before_commit, PG_GETARG_POINTER(0));
	PG_RETURN_VOID();
}

/* Uses up the C library's heap, except for `spare` bytes. There is still room to map a library. */
static void
fill_heap(int spare)
{
	void	   *volatile kept = malloc(spare + 2000);
	void	   *volatile block;
	struct rlimit limit = {0, RLIM_INFINITY};
	char		line[200];
	FILE	   *status = fopen("/proc/self/status", "r");

	while (status && fgets(line, sizeof(line), status))
		sscanf(line, "VmData: %lu", &limit.rlim_cur);
	/* Leave 8 MB, and make the heap grow in larger steps than that. */
	limit.rlim_cur = (limit.rlim_cur + 8192) * 1024;
	mallopt(M_TOP_PAD, 64 << 20);
	if (!status || fclose(status) || setrlimit(RLIMIT_DATA, &limit))
		elog(ERROR, "could not limit the heap");
	for (int size = 1032; size > 0; size -= 16)
		while ((block = malloc(size)));
	/* A small block would go to a cache that serves only its own size, so split a larger one. */
	free(kept);
	kept = malloc(2000);
}

PG_FUNCTION_INFO_V1(load_with_full_heap);
Datum
load_with_full_heap(PG_FUNCTION_ARGS)
{
	fill_heap(PG_GETARG_INT32(0));
	load_file("idempotency", false);
	PG_RETURN_VOID();
}

PG_FUNCTION_INFO_V1(invalidate_with_full_heap);
Datum
invalidate_with_full_heap(PG_FUNCTION_ARGS)
{
	CacheInvalidateRelcacheByRelid(PG_GETARG_OID(0));
	fill_heap(0);
	CommandEndInvalidationMessages();
	PG_RETURN_VOID();
}

/* Linux kills a process whose stack cannot grow, with or without the extension, so grow it before the limit. */
void		_PG_init(void);
void
_PG_init(void)
{
	volatile char stack[1 << 20];

	for (int n = sizeof(stack) - 1; n >= 0; n -= 1024)
		stack[n] = 0;
}
