# frozen_string_literal: true

require_relative 'support'

# Leases that are renewed, and locks that are kept.
class RenewalsTest < Minitest::Test
  include Support

  def test_a_lease_is_renewed
    broker = connect
    ticket = broker.acquire('k', lease: 5)
    token = ticket.token
    assert_nil ticket.renew(119.5)
    assert_operator ticket.remaining, :>, 60
    # It never ends earlier.
    ticket.renew(1)
    assert_operator ticket.remaining, :>, 60
    assert_equal token, ticket.token
    ticket.release
    error = assert_raises(Ticketing::NotHeld) { ticket.renew(10) }
    assert_equal ['k', token], [error.key, error.token]
    assert_raises(Ticketing::NotHeld) { ticket.keep(10) }
  end

  def test_a_kept_lock_outlasts_its_lease_however_busy_ruby_is
    broker = connect
    busy = Module.new do
      extend FFI::Library
      ffi_lib FFI::Library::LIBC
      attach_function :usleep, [:uint], :int
    end
    ticket = broker.acquire('k', lease: 3)
    kept = ticket.keep(3600)
    assert_same kept, ticket.kept
    # It keeps the lock of the interpreter.
    busy.usleep(5_000_000)
    refute_predicate kept, :lost?
    assert_operator ticket.remaining, :>, 0
    assert_raises(Ticketing::Timeout) { broker.try_acquire('k') }

    waiting = Array.new(3) { Thread.new { kept.lost } }
    Support.until('they wait') { waiting.all? { |thread| thread.status == 'sleep' } }
    ticket.release
    assert_equal [false] * 3, waiting.map(&:value)
    assert_equal [false, false], [kept.lost, kept.lost?]
  end

  def test_no_block_begins_where_the_server_renews_nothing
    broker = connect(serve('--max-hold', '0').last)
    ways = [[:acquire, 'k'], [:try_acquire, 'k'], [:acquire_all, %w[k l]]]
    ways.each do |way|
      error = assert_raises(Ticketing::Unsupported) { broker.public_send(*way, keep: 3600) { flunk } }
      assert_match(/does not support lease renewal/, error.message)
      broker.try_acquire('k', &:release)
      # This needs no renewal.
      broker.public_send(*way, lease: 10, keep: 10) { |held| refute_predicate held.kept, :lost? }
    end
  end

  def test_a_block_has_its_lock_kept
    broker = connect
    kept = broker.acquire('k', lease: 3, keep: 3600) do |ticket|
      broker.try_acquire('l', lease: 3, keep: 3600) do |tried|
        sleep 4
        [ticket.kept, tried.kept].each { |each| refute_predicate each, :lost? }
      end
    end
    assert_equal [false, false], kept.map(&:lost)
    broker.acquire('k') { |ticket| assert_nil ticket.kept }
  end

  def test_without_a_server_the_loss_is_told_in_time_however_often
    server, address = serve
    broker = connect(address)
    tickets = Array.new(100) { |number| broker.acquire("k#{number}", lease: 10) }
    waiting = tickets.map do |ticket|
      kept = ticket.keep(3600)
      Thread.new { [kept.lost, ticket.remaining.positive?, kept.lost?] }
    end
    server.stop
    assert_equal [[true, true, true]], waiting.map(&:value).uniq
  end

  def test_the_end_of_a_broker_is_that_of_what_it_keeps
    broker = connect
    ticket = broker.acquire('k')
    kept = ticket.keep(3600)
    waiting = Thread.new { kept.lost }
    Support.until('it waits') { waiting.status == 'sleep' }
    broker.close
    assert_equal [true, true, true], [waiting.value, kept.lost, kept.lost?]
    assert_raises(Ticketing::Closed) { ticket.renew(10) }
    assert_raises(Ticketing::Closed) { ticket.keep(10) }
  end

  def test_whoever_waits_for_a_loss_can_be_interrupted
    skip 'needs /proc' unless File.directory?('/proc/self/fd')
    broker = connect
    ticket = broker.acquire('k')
    kept = ticket.keep(3600)
    before = Dir.children('/proc/self/fd').size
    100.times { assert_raises(Timeout::Error) { Timeout.timeout(0.001) { kept.lost } } }
    assert_operator Dir.children('/proc/self/fd').size - before, :<, 10
    killed = Thread.new { kept.lost }
    Support.until('it waits') { killed.status == 'sleep' }
    killed.kill
    assert_nil killed.value

    refute_predicate kept, :lost?
    ticket.release
    refute kept.lost
  end

  def test_what_is_no_length_of_time_is_refused
    broker = connect
    ticket = broker.acquire('k')
    endless = [-1, Float::NAN, Float::INFINITY]
    [0, 250.5, 251, 1e300, *endless].each { |lease| refuse { ticket.renew(lease) } }
    endless.each do |up_to|
      refuse { ticket.keep(up_to) }
      refuse { broker.acquire('another', keep: up_to) { flunk } }
      refuse { broker.try_acquire('another', keep: up_to) { flunk } }
    end
    [nil, '10', :ten].each do |time|
      assert_raises(TypeError) { ticket.renew(time) }
      assert_raises(TypeError) { ticket.keep(time) }
    end
    assert_nil ticket.kept

    kept = ticket.keep(10**20)
    assert_match(/keep was already called/, refuse { ticket.keep(10) }.message)
    assert_same kept, ticket.kept
    assert_raises(TypeError) { Marshal.dump(kept) }
    ticket.release
  end

  private

  def refuse(&block)
    error = assert_raises(Ticketing::InvalidInput, &block)
    refute_empty error.message
    error
  end
end
