# frozen_string_literal: true

require_relative 'support'
require 'active_support/json'

# Locks in a program that has loaded ActiveRecord.
class RailsHoldTest < Minitest::Test
  include RailsSupport

  def test_no_update_is_lost
    concurrent_requests(8) { @broker.hold(key) { Account.transaction { add_one } } }
    assert_equal 8, balance
  end

  def test_every_grant_clears_the_query_caches_of_every_database
    without_block = [
      -> { @broker.unscoped_hold('k') }, -> { @broker.acquire('k') }, -> { @broker.acquire_all(%w[j k]) },
      -> { @broker.begin_acquire('k').ticket }, -> { @broker.campaign('k', 'v') }
    ].map { |call| ->(&block) { call.call.tap(&block).release } }
    (block_calls + without_block).each do |call|
      Executor.wrap do
        read = -> { [Account, Archive].map { _1.connection.select_value('SELECT random()') } }
        before = read.call
        assert_equal before, read.call
        call.call { assert_empty before & read.call, call.source_location.inspect }
      end
    end
  end

  def test_adoption_clears_the_query_cache
    grant = @broker.acquire('k').detach
    Executor.wrap do
      before = Account.connection.select_value('SELECT random()')
      @broker.adopt(grant) { refute_equal before, Account.connection.select_value('SELECT random()') }
    end
  end

  def test_every_block_is_rejected_inside_a_transaction_before_it_acquires
    grant = @broker.acquire('detached').detach
    # A call that reached the server would wait or skip instead.
    @broker.hold('k') do
      [Account, Archive].product(block_calls + [->(&block) { @broker.adopt(grant, &block) }]) do |model, call|
        error = assert_raises(Ticketing::InvalidInput) { model.transaction { call.call { flunk } } }
        assert_includes error.message, 'acquire the lock first'
      end
    end
    @broker.adopt(grant).release
  end

  def test_a_block_is_rejected_in_a_save_callback_but_not_after_the_commit
    model = Class.new(Account) { def self.name = 'Account' }
    results = []
    model.before_save { results << ($broker.hold('k') { :ran } rescue $!.kind) }
    model.after_commit { results << $broker.hold('k') { :ran } }
    model.create!
    assert_equal %i[invalid_input ran], results
  end

  def test_a_block_is_rejected_inside_a_transaction_of_another_role
    ActiveRecord::Base.connection_handler.establish_connection(DATABASE, role: :other)
    ActiveRecord::Base.connected_to(role: :other) do
      Account.transaction do
        ActiveRecord::Base.connected_to(role: :writing) do
          assert_raises(Ticketing::InvalidInput) { @broker.hold('k') { flunk } }
        end
      end
    end
  end

  def test_the_transaction_of_another_thread_is_irrelevant
    Account.transaction { assert Thread.new { Executor.wrap { @broker.hold('k') { add_one } } }.value }
  end

  def test_an_unscoped_hold_may_start_inside_a_transaction
    ticket = Account.transaction { @broker.unscoped_hold(key).tap { add_one } }
    ticket.release
    assert_equal 1, balance
  end

  def test_the_caller_keeps_its_connection_and_gets_no_new_one
    Thread.new do
      @broker.hold('k') { refute Account.connection_pool.active_connection? }
      Executor.wrap do
        connection = Account.connection
        @broker.hold('k') do |ticket|
          assert_predicate connection, :in_use?
          Account.fenced_transaction(ticket) { assert_same connection, Account.connection }
        end
        assert_predicate connection, :in_use?
      end
    end.join
  end

  def test_a_signal_handler_can_lock
    result = nil
    previous = trap('USR1') { result = (@broker.hold('k') { :ran } rescue $!) }
    Process.kill('USR1', Process.pid)
    assert_equal :ran, Support.until('the handler') { result }
  ensure
    trap('USR1', previous)
  end

  def test_active_support_converts_every_object_to_json
    tickets = [@broker.acquire('k', keep: 60), @broker.acquire_all(%w[a b], keep: 60)]
    others = [@broker, @broker.elector('e', 'a') { nil }, @broker.begin_acquire('k'), Ticketing::Cancellation.new]
    converted = JSON.parse((tickets + tickets.map(&:loss_only) + others).to_json)
    assert_match(/key="k" token=#{tickets.first.token}/, converted.first)
    assert_equal %w[a b], @broker.adopt(tickets.last.detach.to_json).tokens.keys
  end

  private

  def block_calls
    [[:hold, 'k'], [:hold, %w[j k]], [:try_hold, 'k'], [:campaign, 'k', 'v']]
      .map { |call| ->(&block) { @broker.public_send(*call, &block) } }
  end
end

class TransactionalHoldTest < TransactionalTest
  def test_only_the_transaction_of_the_test_is_accepted
    assert_predicate Account.connection, :transaction_open?
    @broker.hold(key) { Account.transaction { add_one } }
    assert_equal 1, balance
    assert_raises(Ticketing::InvalidInput) { Account.transaction { @broker.hold(key) { flunk } } }
  end

  def test_the_transaction_of_another_thread_on_the_shared_connection_is_accepted
    other = nil
    Account.transaction do
      other = Thread.new { Account.connection && @broker.hold('k') { :ran } }
      Support.until('the other thread to wait or fail') { other.stop? }
    end
    assert_equal :ran, other.value
  end

  def test_no_update_is_lost_on_several_threads
    Array.new(4) { Thread.new { Executor.wrap { 10.times { @broker.hold(key) { Account.transaction { add_one } } } } } }
         .each(&:join)
    assert_equal 40, balance
  end
end
