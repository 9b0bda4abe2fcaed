# frozen_string_literal: true

require 'rbconfig'

require_relative 'support'

# The block forms during a close or a loss, and the minimum hold.
class BlocksTest < Minitest::Test
  include Support

  CALLS = [[:hold, 'k'], [:try_hold, 'k'], [:hold, %w[j k]]].freeze

  def test_a_call_that_returns_a_ticket_rejects_a_block_and_sends_nothing
    broker = connect
    before = broker.hold('k', &:token)
    [[:acquire, 'k'], [:try_acquire, 'k'], [:acquire_all, %w[j k]], [:unscoped_hold, 'k']].each do |call|
      error = assert_raises(ArgumentError) { broker.public_send(*call) { flunk } }
      assert_match(/\A#{call.first} takes no block/, error.message)
    end
    assert_equal before + 1, broker.hold('k', &:token)
  end

  def test_close_waits_for_a_running_block
    address = start_server
    other = connect(address)
    CALLS.each do |call|
      broker = connect(address)
      closing = nil
      broker.public_send(*call, lease: 250) do |held|
        closing = Thread.new { broker.close }
        assert_raises(Ticketing::Timeout) { other.acquire('k', wait: 1) }
        assert held.monitor.lost
        assert_equal [true, :closed], [held.lost?, held.monitor.reason]
      end
      closing.join
      other.acquire('k').release
    end
  end

  def test_close_in_a_signal_handler_leaves_the_lock_held
    address = start_server
    program = child(RbConfig.ruby, '-e', <<~'RUBY', address)
      require 'ticketing'
      broker = Ticketing::Broker.new(ARGV[0], drain_timeout: 0.2)
      trap('TERM') { broker.close }
      broker.hold('k', lease: 250) do |ticket|
        Process.kill('TERM', Process.pid)
        sleep 0.01 until ticket.lost?
      end
    RUBY
    program.line(/closed.*Ticketing::NotHeld/)
    refute_predicate program.status, :success?
    assert_raises(Ticketing::Timeout) { connect(address).acquire('k', wait: 1) }
  end

  def test_lease_is_a_time_limit_with_a_keep_of_zero
    broker = connect
    error = assert_raises(Ticketing::NotHeld) do
      broker.hold('k', lease: 2, keep: 0) do |ticket|
        assert ticket.monitor.lost
        assert_equal :time_limit, ticket.monitor.reason
      end
    end
    assert_equal :time_limit, error.loss_reason
  end

  def test_released_ticket_is_not_lost
    refute_predicate connect.hold('k', &:itself), :lost?
  end

  def test_keep_beyond_max_hold_warns
    broker = connect(serve('--max-hold', '300').last)
    _, stderr = capture_io { broker.hold('k', keep: 3600) { nil } }
    assert_match(/ticketing: .*--max-hold/, stderr)
  end

  def test_kept_keeps_its_ticket_alive
    broker = connect
    # Use a separate stack, because the conservative GC treats stale stack values as references.
    kept = Thread.new { broker.acquire('k').keep(3600) }.value
    3.times { GC.start }
    assert_raises(Ticketing::Timeout) { broker.acquire('k', wait: 1) }
    refute_predicate kept, :lost?
  end

  def test_minimum_hold_outlasts_the_block
    CALLS.each do |call|
      broker = connect
      broker.public_send(*call, hold_at_least: 200) { nil }
      assert_raises(Ticketing::Timeout) { broker.try_acquire('k') }
    end
  end

  def test_minimum_hold_outlasts_a_failed_block
    broker = connect
    assert_raises(IOError) { broker.hold('k', hold_at_least: 200) { raise IOError } }
    assert_raises(Ticketing::Timeout) { broker.try_acquire('k') }
  end

  def test_minimum_hold_does_not_apply_if_the_block_never_runs
    broker = connect(serve('--max-hold', '0').last)
    assert_raises(Ticketing::Unsupported) { broker.hold('k', hold_at_least: 200, keep: 3600) { flunk } }
    broker.acquire('k').release
  end
end
