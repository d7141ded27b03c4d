/* Calls that may be repeated, from C with libpq. The server is the one of PGHOST, PGPORT and so on. */
#define _DEFAULT_SOURCE
#include <libpq-fe.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/*
 * What a transaction has come to. A lost connection has no SQLSTATE here: the server has sent no error, or a FATAL one.
 * That of a pooler whose server has gone is 08P01.
 */
typedef struct {
	bool		done;
	char		text[100];		/* the outcome, or what went wrong */
	char		sqlstate[6];
} Outcome;

/* A call of one of the extension's functions, and its arguments as text. */
typedef struct {
	const char *query;
	int			count;
	const char *values[8];
	const char *before;			/* what the transaction begins with */
} Call;

/* What goes away by itself: a serialization failure, a deadlock, a key that is held, a server that restarts. */
static const char *const repeat[] = {"", "40001", "40P01", "55P03", "57P01", "57P02", "57P03"};

/* The key is an argument of the call, made before its first attempt. */
static const char *
uuid(void)
{
	char	   *key = calloc(1, 37);
	FILE	   *file = fopen("/proc/sys/kernel/random/uuid", "r");

	if (!key || !file || fread(key, 1, 36, file) != 36)
		exit(2);
	fclose(file);
	return key;
}

static PGconn *
connect_as(const char *name)
{
	const char *const keywords[] = {"application_name", NULL};
	const char *const values[] = {name, NULL};

	return PQconnectdbParams(keywords, values, false);
}

/* Keeps what the result says, the first column of its only row or the error, and frees it. */
static Outcome
read_outcome(PGresult *result)
{
	Outcome		outcome = {.done = PQresultStatus(result) == PGRES_TUPLES_OK || PQresultStatus(result) == PGRES_COMMAND_OK};
	const char *sqlstate = PQresultErrorField(result, PG_DIAG_SQLSTATE);
	const char *reason = PQresultErrorField(result, PG_DIAG_CONSTRAINT_NAME);

	if (outcome.done)
		snprintf(outcome.text, sizeof outcome.text, "%s", PQntuples(result) > 0 ? PQgetvalue(result, 0, 0) : "");
	else if (!sqlstate || strcmp(PQresultErrorField(result, PG_DIAG_SEVERITY), "FATAL") == 0)
		strcpy(outcome.text, "a lost connection");
	else
	{
		snprintf(outcome.sqlstate, sizeof outcome.sqlstate, "%s", sqlstate);
		snprintf(outcome.text, sizeof outcome.text, "%s%s%s", sqlstate, reason ? " " : "", reason ? reason : "");
	}
	PQclear(result);
	return outcome;
}

static Outcome
perform(PGconn *connection, const Call *call)
{
	return read_outcome(PQexecParams(connection, call->query, call->count, NULL, call->values, NULL, NULL, 0));
}

/* A closed connection rolls back what is open. */
static Outcome
transaction(const char *name, const Call *call)
{
	PGconn	   *connection = connect_as(name);
	Outcome		outcome = read_outcome(PQexec(connection, "BEGIN")), end;

	if (outcome.done && call->before)
		outcome = read_outcome(PQexec(connection, call->before));
	if (outcome.done)
		outcome = perform(connection, call);
	if (outcome.done)
	{
		end = read_outcome(PQexec(connection, "COMMIT"));
		if (!end.done)
			outcome = end;
	}
	PQfinish(connection);
	return outcome;
}

/* Runs the call as a transaction, again where that can help. Before the second attempt the holder, if any, commits. */
static Outcome
repeating(const char *name, const Call *call, PGconn *holder)
{
	for (int attempt = 0;; attempt++)
	{
		Outcome		outcome = transaction(name, call);
		bool		helps = false;

		for (size_t i = 0; i < sizeof repeat / sizeof *repeat; i++)
			helps = helps || strcmp(outcome.sqlstate, repeat[i]) == 0;
		if (outcome.done || !helps || attempt == 8)
			return outcome;
		printf("again after %s\n", outcome.text);
		if (holder)
			PQclear(PQexec(holder, "COMMIT"));
		usleep(random() % (10000 << attempt));
	}
}

/* C has no map: the server makes the jsonb. */
#define PAY "SELECT format('payment %s of %s, %s', response->>'payment_id', response->>'customer'," \
	" CASE WHEN replayed THEN 'replayed' ELSE 'new' END)" \
	" FROM run_once($1, $2, $3, jsonb_build_object('customer', $4::text, 'cents', $5::bigint), $6::regprocedure, wait_timeout => $7::interval)"

static Call
pay(const char *key, const char *customer, const char *cents, const char *wait)
{
	return (Call) {PAY, 7, {"7", "take-payment:v1", key, customer, cents, "take_payment(jsonb)", wait}, NULL};
}

static Call
debit(const char *account, const char *key, const char *amount)
{
	return (Call) {"SELECT 'balance ' || (debit_once($1, $2, $3) ->> 'balance')", 3, {account, key, amount}, NULL};
}

int
main(void)
{
	const char *key = uuid(), *const states[] = {"22023", "40001", "40P01", "55P03", "55000", "P0001"};
	const char *const message[] = {"billing", uuid(), "1", "50"};
	PGconn	   *holder;
	Call		call;
	Outcome		outcome;
	bool		acknowledged = false;

	srandom(getpid());

	/* The reply is lost on its way: the retry gets it. */
	call = debit("1", uuid(), "100");
	puts(repeating("unlucky-debit", &call, NULL).text);
	call = debit("2", uuid(), "2");
	puts(repeating("shop", &call, NULL).text);

	call = pay(key, "Zoë", "500", NULL);
	puts(repeating("shop", &call, NULL).text);
	puts(repeating("shop", &call, NULL).text);

	/* Errors that no repetition helps. */
	call = pay(key, "Zoë", "501", NULL);
	puts(repeating("shop", &call, NULL).text);
	call = debit("1", uuid(), "5000");
	puts(repeating("shop", &call, NULL).text);

	/* Another transaction holds the key, and ends before the second attempt. */
	call = pay(uuid(), "bob", "500", "0");
	holder = connect_as("shop");
	PQclear(PQexec(holder, "BEGIN"));
	perform(holder, &call);
	puts(repeating("shop", &call, holder).text);

	/* Another transaction has used the key since this one's snapshot was taken. */
	call = pay(uuid(), "eve", "500", NULL);
	PQclear(PQexec(holder, "BEGIN ISOLATION LEVEL REPEATABLE READ"));
	PQclear(PQexec(holder, "SELECT count(*) FROM payment"));
	transaction("shop", &call);
	outcome = perform(holder, &call);
	PQfinish(holder);
	printf("again after %s\n", outcome.text);
	call.before = "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ";
	puts(repeating("shop", &call, NULL).text);

	/* The library repeats nothing by itself: the effect counts its calls. */
	printf("failed with");
	for (size_t i = 0; i < sizeof states / sizeof *states; i++)
	{
		call = (Call) {"SELECT state FROM run_once($1, $2, $3, jsonb_build_object('sqlstate', $4::text), $5::regprocedure)",
		5, {"shop-7", "fail:v1", uuid(), states[i], "fail(jsonb)"}, NULL};
		printf(" %s", transaction("shop", &call).text);
	}
	puts("");

	/* A consumer. What it has not acknowledged is delivered again, so it acknowledges after the commit. */
	call = (Call) {"SELECT coalesce('balance ' || consume_once($1, $2, $3, $4), 'applied before')",
	4, {message[0], message[1], message[2], message[3]}, NULL};
	while (!acknowledged)
	{
		outcome = transaction("unlucky-message", &call);
		acknowledged = outcome.done;
		printf("%s %s\n", acknowledged ? "acknowledged," : "not acknowledged after", outcome.text);
		if (!acknowledged && outcome.sqlstate[0])
			return 1;
	}
	return 0;
}
