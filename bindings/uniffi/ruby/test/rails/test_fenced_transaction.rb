# frozen_string_literal: true

require_relative 'support'

# `fenced_transaction` on one database adapter.
class FencedTransactionTest < Minitest::Test
  include RailsSupport

  def setup
    super
    Account.connection.execute('DELETE FROM ticketing_fence')
  end

  def test_the_example_of_the_guide_loses_no_deposit
    concurrent_requests(4) { |account| account.deposit(1) }
    assert_equal 4, balance
  end

  def test_it_commits_and_rolls_back_like_a_transaction
    @broker.hold(key) do |ticket|
      assert_equal :value, Account.fenced_transaction(ticket) { add_one && :value }
      assert_nil Account.fenced_transaction(ticket) { add_one && raise(ActiveRecord::Rollback) }
      assert_raises(IOError) { Account.fenced_transaction(ticket) { add_one && raise(IOError) } }
      Thread.new { Executor.wrap { Account.fenced_transaction(ticket) { add_one && Thread.exit } } }.join
    end
    assert_equal 1, balance
  end

  def test_a_stale_ticket_of_every_form_is_rejected
    [
      -> { @broker.hold('k', &:itself) },
      -> { @broker.hold(%w[a k z], &:itself) },
      -> { @broker.hold('k', shared: true, &:itself) },
      -> { @broker.hold('k', limit: 2, &:itself) },
      -> { @broker.campaign('k', 'v', &:itself) },
      -> { @broker.acquire('k', shared: true).detach.tap { @broker.release('k', _1.token) } },
      -> { [@broker.hold('a', &:itself), @broker.hold('k', &:itself)] }
    ].each do |form|
      stale = form.call
      assert Account.fenced_transaction(stale) { true }
      @broker.hold('k') { |ticket| Account.fenced_transaction(ticket) { nil } }
      error = assert_raises(Ticketing::StaleToken) { Account.fenced_transaction(stale) { flunk } }
      assert_equal ['k', :stale_token, false], [error.key, error.kind, error.transient?]
      refute_predicate Account.connection, :transaction_open?
    end
  end

  def test_concurrent_shares_pass_in_any_order
    [{ shared: true }, { limit: 2 }].each do |options|
      @broker.hold('k', **options) do |first|
        @broker.hold('k', **options) do |second|
          [second, first, second].each { |ticket| Account.fenced_transaction(ticket) { add_one } }
        end
      end
    end
    assert_equal 6, balance
  end

  def test_a_permit_is_rejected_after_its_slot_was_reused
    @broker.hold('k', limit: 2) do
      stale = @broker.hold('k', limit: 2, &:itself)
      @broker.hold('k', limit: 2) { |ticket| Account.fenced_transaction(ticket) { nil } }
      assert_raises(Ticketing::StaleToken) { Account.fenced_transaction(stale) { flunk } }
    end
  end

  def test_every_key_has_its_own_row
    keys = ['seat', 'Seat', "it's", '"', '?', '$1', ':key', '\\', "\\'", '\\0', '%s', 'é', '🔒', 'x' * 128]
    keys += ["a\0b", "a\0c"] unless ADAPTER == 'postgresql'
    [true, false].each do |prepared_statements|
      Archive.establish_connection(**DATABASE, prepared_statements:)
      # In reverse order of the tokens, so two keys that shared a row would be rejected.
      keys.map { @broker.hold(_1, &:itself) }.reverse_each { |ticket| Archive.fenced_transaction(ticket) { nil } }
    end
    keys += Array.new(256 - keys.size) { "key:#{_1}" }
    assert @broker.hold(keys) { |tickets| Account.fenced_transaction(tickets) { true } }
  end

  def test_statements_are_prepared_only_if_the_application_allows_it
    skip 'only the guard of PostgreSQL prepares statements' unless ADAPTER == 'postgresql'
    { true => 2, false => 0 }.each do |prepared_statements, count|
      Archive.establish_connection(**DATABASE, prepared_statements:)
      2.times { @broker.hold(key) { |ticket| Archive.fenced_transaction(ticket) { nil } } }
      assert_equal count, Archive.connection.select_value('SELECT count(*) FROM pg_prepared_statements')
    end
  end

  def test_another_domain_is_rejected
    @broker.hold(key) do |ticket|
      Account.fenced_transaction(ticket) { nil }
      Account.connection.execute("UPDATE ticketing_fence SET domain = '#{'f' * 32}'")
      assert_raises(Ticketing::ForeignDomain) { Account.fenced_transaction(ticket) { flunk } }
    end
  end

  def test_a_missing_table_is_reported_and_another_name_works
    @broker.hold(key) do |ticket|
      error = assert_raises(Ticketing::UnusableFence) { Account.fenced_transaction(ticket, table: 'other') { flunk } }
      assert_includes error.message, 'CREATE TABLE other'
      Account.connection.execute(Ticketing.fence_schema(Account.connection, table: 'other'))
      assert Account.fenced_transaction(ticket, table: :other) { true }
    end
  end

  def test_a_table_that_was_loaded_from_schema_rb_works
    source = ActiveRecord::VERSION::MAJOR < 7 ? Account.connection : Account.connection_pool
    schema = ActiveRecord::SchemaDumper.dump(source, StringIO.new).string
    CreateTicketingFence.migrate(:down)
    eval schema # rubocop:disable Security/Eval
    stale = @broker.hold('k', &:itself)
    @broker.hold('k') { |ticket| Account.fenced_transaction(ticket) { nil } }
    assert_raises(Ticketing::StaleToken) { Account.fenced_transaction(stale) { flunk } }
  end

  def test_a_timeout_behind_a_paused_holder_is_an_error_of_the_database
    variables = { 'postgresql' => { lock_timeout: '50ms' }, 'mysql2' => { innodb_lock_wait_timeout: 1 } }[ADAPTER]
    Archive.establish_connection(**DATABASE, variables:)
    paused, current = Array.new(2) { @broker.hold(key, &:itself) }
    Account.fenced_transaction(paused) do
      error = assert_raises(ActiveRecord::StatementInvalid) { Archive.fenced_transaction(current) { flunk } }
      assert_match(/lock/i, error.message)
    end
    assert Archive.fenced_transaction(current) { true }
  end

  def test_the_block_sees_a_commit_that_followed_the_grant
    Executor.wrap do
      stale = @broker.hold(key, &:itself)
      @broker.hold(key) do |ticket|
        Account.find(@id)
        Thread.new { Executor.wrap { Account.fenced_transaction(stale) { add_one } } }.join
        Account.fenced_transaction(ticket) { add_one }
      end
    end
    assert_equal 2, balance
  end

  def test_an_enclosing_transaction_is_rejected
    @broker.hold(key) do |ticket|
      nested = -> { Account.fenced_transaction(ticket) { flunk } }
      assert_raises(Ticketing::InvalidInput) { Account.transaction { nested.call } }
      assert_raises(Ticketing::InvalidInput) { Account.fenced_transaction(ticket) { nested.call } }
    end
  end

  def test_invalid_arguments
    @broker.hold(key) do |ticket|
      assert_raises(ArgumentError) { Account.fenced_transaction(ticket) }
      [nil, ticket.token, key, [nil]].each { |it| assert_raises(TypeError) { Account.fenced_transaction(it) { flunk } } }
      assert_raises(Ticketing::InvalidInput) { Account.fenced_transaction([]) { flunk } }
      assert_raises(Ticketing::InvalidInput) { Account.fenced_transaction(ticket, table: 'a; b') { flunk } }
      assert_raises(Ticketing::InvalidInput) { Ticketing.fence_schema(Account.connection, table: '') }
    end
  end
end

class TransactionalFenceTest < TransactionalTest
  def setup
    super
    Account.connection.execute('DELETE FROM ticketing_fence')
  end

  def test_a_rejection_leaves_the_transaction_of_the_test_usable
    stale = @broker.hold(key, &:itself)
    Account.find(@id).deposit(1)
    assert_raises(Ticketing::StaleToken) { Account.fenced_transaction(stale) { flunk } }
    assert_raises(Ticketing::InvalidInput) { Account.transaction { Account.fenced_transaction(stale) { flunk } } }
    assert_equal 1, balance
  end

  def test_it_does_not_join_a_transaction_that_another_thread_opens_after_the_check
    caller = Thread.current
    other = is_open = is_resumed = nil
    trace = TracePoint.new(:return) do
      other = Thread.new { Account.transaction { Support.until('the caller') { (is_open = true) && is_resumed && caller.stop? } } }
      is_resumed = Support.until('the other transaction') { is_open }
    end
    @broker.hold(key) do |ticket|
      trace.enable(target: Ticketing.const_get(:ActiveRecordSupport).method(:in_transaction?)) do
        assert_equal 2, Account.fenced_transaction(ticket) { Account.connection.open_transactions }
      end
    end
    other.join
  end

  def test_several_threads_with_their_own_keys
    accounts = Array.new(4) { Account.create! }
    accounts.map { |account| Thread.new { Executor.wrap { 5.times { account.deposit(1) } } } }.each(&:join)
    assert_equal [5] * 4, accounts.map { _1.reload.balance }
  end
end
