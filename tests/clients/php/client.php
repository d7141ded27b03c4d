<?php
// Calls that may be repeated, from PHP with PDO. The server is the one of PGHOST, PGPORT and so on.
declare(strict_types=1);

// What goes away by itself: a serialization failure, a deadlock, a key that is held, a server that restarts.
const REPEAT = ['40001', '40P01', '55P03', '57P01', '57P02', '57P03'];

const SHOP = 7;

function connect(string $name = 'shop'): PDO
{
    return new PDO("pgsql:application_name=$name", options: [
        PDO::ATTR_ERRMODE => PDO::ERRMODE_EXCEPTION,
        // Behind PgBouncer the DEALLOCATE of a prepared statement fails, unseen, and the commit rolls back.
        PDO::PGSQL_ATTR_DISABLE_PREPARES => true,
    ]);
}

// The manual's rule. The driver reports HY000, or 08006 if it cannot connect.
function is_lost(PDOException $error): bool
{
    [$state, , $message] = $error->errorInfo ?? [null, null, ''];
    return !$state || preg_match('/' . getenv('LOST_SQLSTATES') . '/', $state) || str_starts_with($message, 'FATAL');
}

// PDO drops the error's fields. The reason stands in its DETAIL too.
function describe(PDOException $error): string
{
    if (is_lost($error)) {
        return 'a lost connection';
    }
    $found = preg_match('/^DETAIL:  Reason: (\w+)/m', $error->errorInfo[2], $reason);
    return $error->errorInfo[0] . ($found ? " $reason[1]" : '');
}

function transaction(callable $call, string $name = 'shop'): mixed
{
    $db = connect($name); // what is open is rolled back when it goes
    $db->beginTransaction();
    $answer = $call($db);
    $db->commit();
    return $answer;
}

// Runs the call as a transaction, again where that can help. The key is the caller's, made before.
function repeating(callable $call, string $name = 'shop', ?callable $before_next = null): mixed
{
    for ($attempt = 0; $attempt < 8; $attempt++) {
        try {
            return transaction($call, $name);
        } catch (PDOException $error) {
            if (!is_lost($error) && !in_array($error->errorInfo[0], REPEAT, true)) {
                throw $error;
            }
            echo 'again after ', describe($error), "\n";
            $before_next && $before_next();
            usleep(random_int(0, 10_000 * 2 ** $attempt));
        }
    }
    throw new RuntimeException('no answer after 8 attempts');
}

function uuid(): string
{
    return rtrim(file_get_contents('/proc/sys/kernel/random/uuid'));
}

function row(PDO $db, string $query, array $parameters): array
{
    $statement = $db->prepare($query);
    $statement->execute($parameters);
    return $statement->fetch(PDO::FETCH_ASSOC);
}

function debit(int $account, string $key, int $amount): callable
{
    return function (PDO $db) use ($account, $key, $amount): string {
        $row = row($db, 'SELECT debit_once(?, ?, ?) AS response', [$account, $key, $amount]);
        return 'balance ' . json_decode($row['response'])->balance;
    };
}

function pay(string $key, array $request, ?string $wait = null): callable
{
    return function (PDO $db) use ($key, $request, $wait): string {
        $row = row($db, 'SELECT replayed, response FROM run_once(?, ?, ?, ?, ?, wait_timeout => ?)',
            [SHOP, 'take-payment:v1', $key, json_encode($request), 'take_payment(jsonb)', $wait]);
        $reply = json_decode($row['response']);
        return "payment $reply->payment_id of $reply->customer, " . ($row['replayed'] ? 'replayed' : 'new');
    };
}

// The reply is lost on its way: the retry gets it.
echo repeating(debit(1, uuid(), 100), 'unlucky-debit'), "\n";
echo repeating(debit(2, uuid(), 2)), "\n";

$key = uuid();
echo repeating(pay($key, ['customer' => 'Zoë', 'cents' => 500])), "\n";
echo repeating(pay($key, ['cents' => 500, 'customer' => 'Zoë'])), "\n";

// Errors that no repetition helps.
foreach ([pay($key, ['customer' => 'Zoë', 'cents' => 501]), debit(1, uuid(), 5000)] as $call) {
    try {
        repeating($call);
    } catch (PDOException $error) {
        echo describe($error), "\n";
    }
}

// Another transaction holds the key, and ends before the second attempt.
$key = uuid();
$request = ['customer' => 'bob', 'cents' => 500];
$holder = connect();
$holder->beginTransaction();
pay($key, $request)($holder);
echo repeating(pay($key, $request, '0'), before_next: fn () => $holder->commit()), "\n";

// Another transaction has used the key since this one's snapshot was taken.
$late = pay(uuid(), ['customer' => 'eve', 'cents' => 500]);
$rivals = [$late];
echo repeating(function (PDO $db) use ($late, &$rivals): string {
    $db->exec('SET TRANSACTION ISOLATION LEVEL REPEATABLE READ');
    $db->query('SELECT count(*) FROM payment');
    if ($rivals) {
        transaction(array_pop($rivals));
    }
    return $late($db);
}), "\n";

// The driver repeats nothing by itself: the effect counts its calls.
echo 'failed with';
foreach (['22023', '40001', '40P01', '55P03', '55000', 'P0001'] as $state) {
    try {
        row(connect(), 'SELECT state FROM run_once(?, ?, ?, ?, ?)',
            ['shop-7', 'fail:v1', uuid(), json_encode(['sqlstate' => $state]), 'fail(jsonb)']);
    } catch (PDOException $error) {
        echo ' ', describe($error);
    }
}
echo "\n";

// A consumer. What it has not acknowledged is delivered again, so it acknowledges after the commit.
$queue = [['billing', uuid(), 1, 50]];
while ($queue) {
    try {
        $row = transaction(fn (PDO $db) => row($db, 'SELECT consume_once(?, ?, ?, ?) AS balance', $queue[0]), 'unlucky-message');
        array_shift($queue);
        echo 'acknowledged, ', $row['balance'] === null ? 'applied before' : "balance $row[balance]", "\n";
    } catch (PDOException $error) {
        if (!is_lost($error)) {
            throw $error;
        }
        echo 'not acknowledged after ', describe($error), "\n";
    }
}
