# Which of Rails' schema files contain each edition. Connects as a superuser, through PGHOST and related variables.
require 'active_record'
require 'stringio'
require 'tempfile'

TASKS = ActiveRecord::Tasks::DatabaseTasks
# Rails 7 moved this setting from ActiveRecord::Base to the module.
SETTINGS = ActiveRecord.respond_to?(:dump_schemas=) ? ActiveRecord : ActiveRecord::Base
CONFIG = { adapter: 'postgresql', database: 'rails', schema_search_path: 'public', min_messages: 'error' }.freeze
EDITIONS = {
  'the extension' => 'CREATE EXTENSION idempotency SCHEMA idempotency',
  'the SQL edition' => File.read(File.expand_path('../../../sql/hosted/idempotency.sql', __dir__))
}.freeze

def check(what, wanted, got)
  abort "FAILED: #{what}\n  wanted: #{wanted}\n  got:    #{got}" unless wanted == got
  puts "- #{what}"
end

def new_database
  ActiveRecord::Base.establish_connection(CONFIG.merge(database: 'postgres'))
  ActiveRecord::Base.connection.recreate_database(CONFIG[:database])
  ActiveRecord::Base.establish_connection(CONFIG)
  ActiveRecord::Base.connection
end

def structure(schemas)
  SETTINGS.dump_schemas = schemas
  Tempfile.new.tap { |file| TASKS.structure_dump(CONFIG, file.path) }
end

EDITIONS.each do |edition, installation|
  connection = new_database
  connection.execute("CREATE SCHEMA idempotency; SET LOCAL search_path = idempotency; #{installation}")
  connection.execute(%q(SELECT idempotency.configure_operation('accept:v1', '{"retention": "7 days"}')::text))

  ActiveRecord::SchemaDumper.dump(connection, schema = StringIO.new)
  check("schema.rb has the extension only: #{edition}", edition == 'the extension', schema.string.include?('idempotency'))
  check("structure.sql omits #{edition}", false, File.read(structure(:schema_search_path)).include?('idempotency'))

  file = structure(:all)
  connection = new_database
  TASKS.structure_load(CONFIG, file.path)
  check('with all schemas, it works', true, connection.select_value("SELECT idempotency.accept_message('s', 'm')"))
  check('but has no contracts', 0, connection.select_value('SELECT count(*) FROM idempotency.operation_contract'))
end
