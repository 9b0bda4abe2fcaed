# frozen_string_literal: true

require 'rbconfig'
require 'tempfile'

require_relative '../support'

ENV['REDIS_URL'] = "redis://127.0.0.1:#{JSON.parse(ENV.fetch('TEST_PORTS')).fetch('redis')}/#{ENV.fetch('TEST_RAILS').to_i}"
require_relative 'worker'
require 'sidekiq/api'

# The guide's recipes, and the order in which a program loads its gems.
class ProgramsTest < Minitest::Test
  include Support

  def setup
    @events = Tempfile.new
    ENV['TEST_EVENTS'] = @events.path
    Sidekiq.redis(&:flushdb)
  end

  def test_a_job_whose_key_is_held_runs_later_without_using_its_retries
    broker = start_worker
    broker.hold(%w[account:1 account:2]) do
      SettleJob.perform_later(1)
      SettleWorker.perform_async(2)
      # More than ActiveJob's default number of attempts.
      7.times do
        Support.until('both jobs to be postponed') { Sidekiq::ScheduledSet.new.size == 2 }
        assert_empty events
        run_scheduled_jobs
      end
    end
    Support.until('both jobs') { run_scheduled_jobs && events.size == 2 }
    assert_equal ['settled 1', 'settled 2'], events.sort
    assert_equal 0, Sidekiq::RetrySet.new.size
  end

  def test_a_job_that_has_started_fails_instead_of_being_postponed
    start_worker
    SettleWorker.perform_async('nested-worker')
    Support.until('the worker to end') { (Sidekiq::RetrySet.new.size + Sidekiq::ScheduledSet.new.size).positive? }
    assert_equal [1, 0], [Sidekiq::RetrySet.new.size, Sidekiq::ScheduledSet.new.size]

    SettleJob.perform_later('nested-job')
    attempts = -> { events.count('settled nested-job') }
    Support.until('the job to give up') { run_scheduled_jobs && (events.grep(/gave up/).any? || attempts.call > 2) }
    assert_equal 2, attempts.call
  end

  def test_a_job_joins_the_queue_of_its_key
    broker = start_worker
    broker.hold(%w[account:1 account:2]) do
      SettleJob.perform_later(1)
      SettleWorker.perform_async(2)
      %w[account:1 account:2].each do |key|
        Support.until("a waiter for #{key}") { run_scheduled_jobs && broker.status(key).waiters.positive? }
      end
      assert_empty events
    end
  end

  def test_a_daily_job_succeeds_once_although_its_first_attempt_fails
    start_worker
    2.times { NightlyJob.perform_later('2026-03-14') }
    Support.until('both jobs') { run_scheduled_jobs && events.count('finished') == 2 }
    assert_equal %w[attempt attempt finished finished], events.sort
  end

  def test_a_daily_job_is_marked_only_for_its_date_and_only_if_it_has_finished
    broker = connect
    assert_raises(RuntimeError) { once_a_day(broker, 'job', 'monday') { |ticket| ticket.request_stop } }
    %w[monday monday tuesday].each { |day| once_a_day(broker, 'job', day) { |_ticket, date| record(date) } }
    assert_equal %w[monday tuesday], events
    [nil, ''].each { |date| assert_raises(ArgumentError) { once_a_day(broker, 'job', date) { flunk } } }
  end

  def test_each_test_worker_has_its_own_server_until_it_exits
    [1, 2].each do |workers|
      File.write(@events.path, '')
      path = [BIN_DIR, ENV.fetch('PATH')].join(File::PATH_SEPARATOR)
      run_program(<<~RUBY, 'PATH' => path, 'PARALLEL_WORKERS' => workers.to_s)
        %w[active_support active_support/test_case active_support/testing/autorun ticketing].each { require _1 }
        Rails = Struct.new(:env).new(ActiveSupport::StringInquirer.new('test'))
        Manual.load('config/initializers/ticketing.rb')
        Manual.load('test/test_helper.rb')

        class LockTest < ActiveSupport::TestCase
          6.times do |number|
            test "lock \#{number}" do
              path = ENV.fetch('TEST_EVENTS')
              has_run = $broker.try_hold('k') do
                File.write(path, "\#{$broker.connections.first.address}\\n", mode: 'a')
                Timeout.timeout(#{TIMEOUT_SECS}) { sleep 0.01 until File.readlines(path).size >= #{workers} }
                true
              end
              assert has_run
            end
          end
        end
      RUBY
      assert_equal [6, workers], [events.size, events.uniq.size]
      events.uniq.each { |address| Support.until('the server to exit') { closed?(address) } }
    end
  end

  def test_the_order_of_loading_is_irrelevant
    [
      "require 'ticketing'; broker.hold('k') { nil }; require 'active_record'",
      "require 'active_record'; require 'ticketing'; broker.hold('k') { nil }; ActiveRecord.autoload?(:Base) or abort",
      "require 'active_record'; ActiveRecord::Base; require 'ticketing'"
    ].each do |loading|
      run_program(<<~RUBY, 'TICKETING_SERVERS' => start_server)
        def broker = $broker ||= Ticketing.from_env
        #{loading}
        base = ActiveRecord::Base
        broker.hold('k') { nil } # without a configured database
        base.establish_connection(adapter: 'sqlite3', database: ':memory:')
        base.connection.execute(Ticketing.fence_schema(base.connection))
        base.cache do
          before = base.connection.select_value('SELECT random()')
          broker.hold('k') { abort 'cached' if before == base.connection.select_value('SELECT random()') }
        end
        broker.hold('k') { |ticket| base.fenced_transaction(ticket) { nil } }
        base.transaction { broker.hold('k') { abort 'in a transaction' } } rescue Ticketing::InvalidInput === $! or raise
      RUBY
    end
  end

  private

  # Starts Sidekiq and a lock server, and returns a client of that server.
  def start_worker
    address = start_server
    main = "require 'sidekiq/cli'; Sidekiq::CLI.instance.tap(&:parse).run"
    child({ 'TICKETING_SERVERS' => address }, *ruby(main), '--', '-r', File.join(__dir__, 'worker.rb'), '-c', '2')
    connect(address)
  end

  # Without their delay.
  def run_scheduled_jobs
    Sidekiq::ScheduledSet.new.to_a.each(&:add_to_queue)
  end

  def run_program(source, env)
    program = child(env, *ruby(source))
    assert_predicate program.status, :success?, program.lines.join
  end

  def ruby(source)
    [RbConfig.ruby, '-r', File.join(__dir__, 'environment.rb'), '-e', source]
  end

  def closed?(address)
    TCPSocket.open('127.0.0.1', Integer(address.delete_prefix('127.0.0.1:'))) { false }
  rescue Errno::ECONNREFUSED, Errno::ECONNRESET
    true
  end
end
