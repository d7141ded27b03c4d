# Calls that may be repeated, from Perl with DBD::Pg. The server is the one of PGHOST, PGPORT and so on.
use strict;
use warnings;
use utf8;
use open qw(:std :encoding(UTF-8));
use DBI;
use JSON::PP;
use Time::HiRes qw(sleep);

# What goes away by itself: a serialization failure, a deadlock, a key that is held, a server that restarts.
my %repeat = map { $_ => 1 } qw(40001 40P01 55P03 57P01 57P02 57P03);

my $shop = 7;

sub connect_as {
    my ($name) = @_;
    # An error is the object that died: its SQLSTATE, and its reason.
    my $handler = sub {
        my ($text, $handle) = @_;
        die {
            state => $handle->state,
            severity => $handle->pg_error_field('severity') // '',
            reason => $handle->pg_error_field('constraint') // '',
        };
    };
    # Behind PgBouncer the DEALLOCATE of a prepared statement fails, unseen, and the commit rolls back.
    return DBI->connect("dbi:Pg:application_name=$name", undef, undef,
        { RaiseError => 1, PrintError => 0, HandleError => $handler, pg_server_prepare => 0 });
}

# The manual's rule. The driver reports 08000.
sub is_lost { return !$_[0]{state} || $_[0]{state} =~ $ENV{LOST_SQLSTATES} || $_[0]{severity} eq 'FATAL' }

sub describe {
    my ($error) = @_;
    return 'a lost connection' if is_lost($error);
    return join ' ', grep { length } $error->{state}, $error->{reason};
}

# What open transactions have done is rolled back when their handle goes.
sub transaction {
    my ($call, $name) = @_;
    my $db = connect_as($name // 'shop');
    $db->begin_work;
    my $answer = $call->($db);
    $db->commit;
    return $answer;
}

# Runs the call as a transaction, again where that can help. The key is the caller's, made before.
sub repeating {
    my ($call, %how) = @_;
    for my $attempt (0 .. 7) {
        my $answer = eval { transaction($call, $how{name}) };
        my $error = $@ or return $answer;
        die $error if !ref $error || !is_lost($error) && !$repeat{ $error->{state} };
        print 'again after ', describe($error), "\n";
        $how{before_next}->() if $how{before_next};
        sleep(rand(0.01 * 2**$attempt));
    }
    die 'no answer after 8 attempts';
}

# DBD::Pg encodes and decodes text: encode_json and decode_json would do so a second time, and make "Zoë" "ZoÃ«".
my $json = JSON::PP->new;

sub uuid {
    open my $file, '<', '/proc/sys/kernel/random/uuid' or die "no UUID: $!";
    chomp(my $uuid = <$file>);
    return $uuid;
}

sub debit {
    my ($account, $key, $amount) = @_;
    return sub {
        my ($response) = $_[0]->selectrow_array('SELECT debit_once(?, ?, ?)', undef, $account, $key, $amount);
        return 'balance ' . $json->decode($response)->{balance};
    };
}

sub pay {
    my ($key, $request, $wait) = @_;
    return sub {
        my ($replayed, $response) = $_[0]->selectrow_array(
            'SELECT replayed, response FROM run_once(?, ?, ?, ?, ?, wait_timeout => ?)',
            undef, $shop, 'take-payment:v1', $key, $json->encode($request), 'take_payment(jsonb)', $wait);
        my $reply = $json->decode($response);
        return "payment $reply->{payment_id} of $reply->{customer}, " . ($replayed ? 'replayed' : 'new');
    };
}

# The reply is lost on its way: the retry gets it.
print repeating(debit(1, uuid(), 100), name => 'unlucky-debit'), "\n";
print repeating(debit(2, uuid(), 2)), "\n";

my $key = uuid();
print repeating(pay($key, { customer => 'Zoë', cents => 500 })), "\n";
print repeating(pay($key, { cents => 500, customer => 'Zoë' })), "\n";

# Errors that no repetition helps.
for my $call (pay($key, { customer => 'Zoë', cents => 501 }), debit(1, uuid(), 5000)) {
    eval { repeating($call) } or print describe($@), "\n";
}

# Another transaction holds the key, and ends before the second attempt.
$key = uuid();
my $request = { customer => 'bob', cents => 500 };
my $holder = connect_as('shop');
$holder->begin_work;
pay($key, $request)->($holder);
print repeating(pay($key, $request, '0'), before_next => sub { $holder->commit }), "\n";

# Another transaction has used the key since this one's snapshot was taken.
my $late = pay(uuid(), { customer => 'eve', cents => 500 });
my @rivals = ($late);
print repeating(sub {
    my ($db) = @_;
    $db->do('SET TRANSACTION ISOLATION LEVEL REPEATABLE READ');
    $db->selectrow_array('SELECT count(*) FROM payment');
    transaction(pop @rivals) if @rivals;
    return $late->($db);
}), "\n";

# The driver repeats nothing by itself: the effect counts its calls.
print 'failed with';
for my $state (qw(22023 40001 40P01 55P03 55000 P0001)) {
    eval {
        connect_as('shop')->selectrow_array('SELECT state FROM run_once(?, ?, ?, ?, ?)',
            undef, 'shop-7', 'fail:v1', uuid(), $json->encode({ sqlstate => $state }), 'fail(jsonb)');
    };
    print ' ', describe($@);
}
print "\n";

# A consumer. What it has not acknowledged is delivered again, so it acknowledges after the commit.
my @queue = ([uuid(), 1, 50]);
while (@queue) {
    my $answer = eval {
        transaction(sub {
            return [$_[0]->selectrow_array('SELECT consume_once(?, ?, ?, ?)', undef, 'billing', @{ $queue[0] })];
        }, 'unlucky-message');
    };
    if (!$answer) {
        die $@ if !ref $@ || !is_lost($@);
        print 'not acknowledged after ', describe($@), "\n";
        next;
    }
    shift @queue;
    print 'acknowledged, ', defined $answer->[0] ? "balance $answer->[0]" : 'applied before', "\n";
}
