# frozen_string_literal: true

require_relative 'support'

# Manual and automatic lease renewal.
class RenewalsTest < Minitest::Test
  include Support

  def test_released_ticket_cannot_be_renewed
    ticket = connect.acquire('k')
    token = ticket.token
    ticket.release
    error = assert_raises(Ticketing::NotHeld) { ticket.renew(10) }
    assert_equal ['k', token], [error.key, error.token]
    assert_raises(Ticketing::NotHeld) { ticket.keep(10) }
  end

  def test_auto_renewal_runs_while_gvl_is_held
    broker = connect
    busy = Module.new do
      extend FFI::Library
      ffi_lib FFI::Library::LIBC
      attach_function :usleep, [:uint], :int
    end
    ticket = broker.acquire('k', lease: 3)
    kept = ticket.keep(3600)
    assert_same kept, ticket.kept
    # Holds the GVL.
    busy.usleep(5_000_000)
    refute_predicate kept, :lost?
    assert_operator ticket.remaining, :>, 0
    assert_raises(Ticketing::Timeout) { broker.try_acquire('k') }

    waiting = Array.new(3) { Thread.new { kept.lost } }
    Support.until('the waiters to block') { waiting.all? { |thread| thread.status == 'sleep' } }
    ticket.release
    assert_equal [false] * 3, waiting.map(&:value)
    assert_equal [false, false], [kept.lost, kept.lost?]
  end

  def test_block_does_not_run_if_renewal_is_unsupported
    broker = connect(serve('--max-hold', '0').last)
    calls = [[:hold, 'k'], [:try_hold, 'k'], [:hold, %w[k l]]]
    calls.each do |call|
      error = assert_raises(Ticketing::Unsupported) { broker.public_send(*call, keep: 3600) { flunk } }
      assert_match(/does not support lease renewal/, error.message)
      broker.acquire('k').release
      # This needs no renewal.
      broker.public_send(*call, lease: 10, keep: 10) { |held| refute_predicate held.kept, :lost? }
    end
  end

  def test_keep_option_auto_renews_during_block
    broker = connect
    kept = broker.hold('k', lease: 3, keep: 3600) do |ticket|
      broker.try_hold('l', lease: 3, keep: 3600) do |tried|
        sleep 4
        [ticket.kept, tried.kept].each { |each| refute_predicate each, :lost? }
      end
    end
    assert_equal [false, false], kept.map(&:lost)
    broker.hold('k') { |ticket| assert_nil ticket.kept }
  end

  def test_close_marks_auto_renewed_locks_lost
    broker = connect
    ticket = broker.acquire('k')
    kept = ticket.keep(3600)
    waiting = Thread.new { kept.lost }
    Support.until('the waiter to block') { waiting.status == 'sleep' }
    broker.close
    assert_equal [true, true, true], [waiting.value, kept.lost, kept.lost?]
    assert_raises(Ticketing::Closed) { ticket.renew(10) }
    assert_raises(Ticketing::Closed) { ticket.keep(10) }
  end

  def test_waiting_for_loss_is_interruptible
    skip 'needs /proc' unless File.directory?('/proc/self/fd')
    broker = connect
    ticket = broker.acquire('k')
    kept = ticket.keep(3600)
    before = Dir.children('/proc/self/fd').size
    100.times { assert_raises(Timeout::Error) { Timeout.timeout(0.001) { kept.lost } } }
    assert_operator Dir.children('/proc/self/fd').size - before, :<, 10
    killed = Thread.new { kept.lost }
    Support.until('the waiter to block') { killed.status == 'sleep' }
    killed.kill
    assert_nil killed.value

    refute_predicate kept, :lost?
    ticket.release
    refute kept.lost
  end

  def test_invalid_durations_are_rejected
    broker = connect
    ticket = broker.acquire('k')
    invalid = [-1, Float::NAN, Float::INFINITY]
    [0, 250.5, 251, 1e300, *invalid].each { |lease| assert_invalid { ticket.renew(lease) } }
    invalid.each do |up_to|
      assert_invalid { ticket.keep(up_to) }
      assert_invalid { broker.hold('another', keep: up_to) { flunk } }
      assert_invalid { broker.try_acquire('another', keep: up_to) }
    end
    [nil, '10', :ten].each do |time|
      assert_raises(TypeError) { ticket.renew(time) }
      assert_raises(TypeError) { ticket.keep(time) }
    end
    assert_nil ticket.kept

    kept = nil
    capture_io { kept = ticket.keep(10**20) }
    assert_match(/already has a time limit/, assert_invalid { ticket.keep(10) }.message)
    assert_same kept, ticket.kept
    assert_raises(TypeError) { Marshal.dump(kept) }
    ticket.release
  end

  private

  def assert_invalid(&block)
    error = assert_raises(Ticketing::InvalidInput, &block)
    refute_empty error.message
    error
  end
end
