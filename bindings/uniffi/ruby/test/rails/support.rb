# frozen_string_literal: true

require 'tmpdir'

require_relative 'environment'
require 'active_record'
require 'active_record/fixtures'
require_relative '../support'

ADAPTER = ENV.fetch('TEST_ADAPTER')

# Creates an empty database, and returns its configuration.
def create_database(name)
  name = "#{name}_#{Process.pid}"
  if ADAPTER == 'sqlite3'
    directory = Dir.mktmpdir
    Minitest.after_run { FileUtils.remove_entry(directory) }
    return { adapter: ADAPTER, database: File.join(directory, name) }
  end

  server, database = ADAPTER == 'postgresql' ? %w[postgresql postgres] : %w[mariadb information_schema]
  config = { adapter: ADAPTER, host: '127.0.0.1', port: JSON.parse(ENV.fetch('TEST_PORTS')).fetch(server),
             username: 'test', database:, pool: 20 }
  Administrator.establish_connection(config)
  Administrator.connection.create_database(name)
  Administrator.remove_connection
  config.merge(database: name)
end

# As Rails 6.1 configures a new application. Later versions have no other mode.
ActiveRecord::Base.try(:legacy_connection_handling=, false)
ActiveRecord::Migration.verbose = false

class Administrator < ActiveRecord::Base
  self.abstract_class = true
end

class ApplicationRecord < ActiveRecord::Base
  self.abstract_class = true
end

# A model on a second database.
class Archive < ActiveRecord::Base
  self.abstract_class = true
end

# Rails wraps each request and job in such an executor, which enables the query cache.
class Executor < ActiveSupport::Executor; end
ActiveRecord::QueryCache.install_executor_hooks(Executor)
ActiveRecord::ConnectionAdapters::ConnectionPool.try(:install_executor_hooks, Executor)

DATABASE = create_database('main').freeze
ActiveRecord::Base.establish_connection(DATABASE)
Archive.establish_connection(create_database('archive'))
Manual.load('app/models/account.rb')
Manual.load('db/migrate/')
CreateTicketingFence.migrate(:up)
Account.connection.create_table(:accounts) { |table| table.integer :balance, null: false, default: 0 }

# Gives each test a client, and an account with a balance of 0.
module RailsSupport
  include Support

  def setup
    $broker = @broker = connect
    @id = Account.create!.id
  end

  def key
    "account:#{@id}"
  end

  def balance
    Account.uncached { Account.find(@id).balance }
  end

  # Reads and writes in separate statements, so that a stale read loses an update.
  def add_one
    Account.find(@id).then { _1.update!(balance: _1.balance + 1) }
  end

  # Runs concurrent requests that all read the account before any of them gets the lock.
  def concurrent_requests(count)
    requests = @broker.hold(key) do
      threads = Array.new(count) do
        Thread.new do
          Executor.wrap do
            raise 'the query cache is off' unless Account.connection.query_cache_enabled

            yield Account.find(@id)
          end
        end
      end
      Support.until('the requests to queue') do
        threads.each { |thread| thread.join(0) }
        @broker.status(key).waiters == count
      end
      threads
    end
    requests.each(&:join)
  end
end

# Runs each test in a transaction whose connection all threads share, as Rails does by default.
class TransactionalTest < Minitest::Test
  include ActiveRecord::TestFixtures
  include RailsSupport
end
