# Work that may be repeated, in transactions of ActiveRecord. The server is the one of PGHOST, PGPORT and so on.
require 'active_record'
require 'securerandom'

ActiveRecord::Base.establish_connection(
  adapter: 'postgresql', host: ENV['PGHOST'], port: ENV['PGPORT'], username: ENV['PGUSER'],
  database: ENV['PGDATABASE'], application_name: 'unlucky-mapper'
)

# What goes away by itself: a serialization failure, a deadlock, a key that is held, a server that restarts.
REPEAT = %w[40001 40P01 55P03 57P01 57P02 57P03].freeze

class Purchase < ActiveRecord::Base
end

# exec_query asks the server each time; select_value and the like are answered from the query cache.
def ask(query, *values)
  Purchase.connection.exec_query(query, 'once', values).first
end

def reserve(key, request)
  ask('SELECT state, response FROM reserve_request($1, $2, $3, $4)', 'shop-7', 'purchase:v1', key, request.to_json)
end

# The models' own work, once for a key. Only who has reserved the key does it.
def purchase(key, item)
  found = reserve(key, { item: item })
  return "#{JSON.parse(found['response'])['item']}, replayed" unless found['state'] == 'acquired'

  made = Purchase.create!(item: item)
  ask('SELECT state FROM complete_request($1, 201)', { id: made.id, item: item }.to_json)
  "#{item}, new"
end

# What the server has refused; nil if the connection was lost: without an error of the server's, or with a FATAL one.
# That of a pooler whose server has gone is 08P01.
def result(error)
  result = error.cause.result if error.cause.is_a?(PG::Error)
  result if result && result.error_field(PG::PG_DIAG_SEVERITY) != 'FATAL'
end

def describe(error)
  return 'a lost connection' unless result(error)

  [PG::PG_DIAG_SQLSTATE, PG::PG_DIAG_CONSTRAINT_NAME].filter_map { |field| result(error).error_field(field) }.join(' ')
end

# Runs the block as a transaction, again where that can help. The key is the caller's, made before.
def repeating(&call)
  attempt = 0
  begin
    Purchase.transaction(&call)
  rescue ActiveRecord::StatementInvalid => e
    raise if (attempt += 1) > 8 || (result(e) && !REPEAT.include?(result(e).error_field(PG::PG_DIAG_SQLSTATE)))

    puts "again after #{describe(e)}"
    Purchase.connection.reconnect! unless Purchase.connection.active?
    sleep(rand * 0.005 * 2**attempt)
    retry
  end
end

Purchase.cache do
  lamp = SecureRandom.uuid
  puts(repeating { purchase(lamp, 'lamp') })

  # A savepoint takes the reservation back with the work.
  chair = SecureRandom.uuid
  Purchase.transaction do
    begin
      Purchase.transaction(requires_new: true) { purchase(chair, '') }
    rescue ActiveRecord::StatementInvalid => e
      puts "refused with #{result(e).error_field(PG::PG_DIAG_SQLSTATE)}"
    end
    puts purchase(chair, 'chair')
  end
  begin
    repeating { purchase(chair, 'table') }
  rescue ActiveRecord::StatementInvalid => e
    puts describe(e)
  end

  desk = SecureRandom.uuid
  Purchase.transaction do
    2.times { puts purchase(desk, 'desk') }
  end
end
