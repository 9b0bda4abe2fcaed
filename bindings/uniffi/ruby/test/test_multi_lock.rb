# frozen_string_literal: true

require 'rbconfig'
require 'set'

require_relative 'support'

# Multi-lock acquire: Ruby types, interrupts, garbage collection and fork.
class MultiLockTest < Minitest::Test
  include Support

  # Maximum number of keys per call.
  MAX_KEYS = 256

  # Deliberately unsorted.
  KEYS = %w[c a b].freeze

  def test_tickets_end_with_their_block
    result = connect.hold(KEYS.to_set, &:itself)
    assert_predicate result, :ended?
    assert_equal 0, result.remaining
    [-> { result.release }, -> { result.renew(9) }, -> { result.keep(9) }, -> { result.detach }].each do |attempt|
      assert_match(/already released or detached/, assert_raises(Ticketing::NotHeld, &attempt).message)
    end
    assert_nil result.discard
  end

  def test_a_key_with_its_own_json_form_is_locked_by_its_text
    key = Class.new(String) { def to_json(*) = '"other"' }.new('mine')
    assert_equal %w[mine second], connect.hold([key, 'second']) { _1.tokens.keys }
  end

  def test_detached_grants_can_be_marshalled
    broker = connect
    grants = broker.acquire_all(KEYS.each).detach
    grants = Marshal.load(Marshal.dump(grants))
    grants.each { |grant| broker.release(grant.key, grant.token) }
  end

  def test_interrupt_releases_partial_grants
    broker = connect
    broker.hold('c') do
      assert_raises(Timeout::Error) { Timeout.timeout(0.3) { broker.acquire_all(KEYS, wait: 200, lease: 250) } }
      Support.until('all locks to be released') { free?(broker, 'a') && free?(broker, 'b') }
    end
  end

  def test_tickets_are_taken_once_and_cancel_releases_unclaimed_grants
    broker = connect
    acquire = broker.begin_acquire_all(KEYS)
    acquire.tickets.release
    assert_raises(Ticketing::InvalidInput) { acquire.tickets }

    acquire = broker.begin_acquire_all(KEYS)
    Support.until('all grants') { !free?(broker, 'c') }
    acquire.cancel
    assert_raises(Ticketing::Cancelled) { acquire.tickets }
    broker.acquire_all(KEYS).release
  end

  def test_error_reports_every_lock_not_held
    broker = connect
    held = broker.acquire_all(KEYS)
    %w[b c].each { |key| broker.release(key, held.tokens[key]) }
    [-> { held.renew(9) }, -> { held.release }].each do |attempt|
      error = assert_raises(Ticketing::NotHeld, &attempt)
      errors = [error, *error.others]
      assert_equal held.tokens.to_a.drop(1), errors.map { |each| [each.key, each.token] }
      assert_equal [:not_held] * 2, errors.map(&:kind)
      assert_equal ['c'], Marshal.load(Marshal.dump(error)).others.map(&:key)
      assert_nil error.cause
    end
    assert free?(broker, 'a')
  end

  def test_block_reports_every_lost_lock
    broker = connect
    error = assert_raises(Ticketing::NotHeld) do
      broker.hold(KEYS) { |held| held.tokens.each { |key, token| broker.release(key, token) } }
    end
    assert_equal 2, error.others.size
  end

  def test_invalid_arguments_are_rejected
    broker = connect
    [[[], 'none'], [Array.new(MAX_KEYS + 1, &:to_s), '1 to 256'], [['k'].cycle, 'keys'],
     [['k', ''], '2'], [['k', "bad \xFF utf-8"], 'UTF-8']].each do |keys, message|
      error = assert_raises(Ticketing::InvalidInput) { broker.acquire_all(keys) }
      assert_includes error.message, message
    end
    [{ lease: 251 }, { wait: -1 }, { keep: Float::NAN }, { lease: 9, min_remaining: 9 }].each do |options|
      assert_raises(Ticketing::InvalidInput) { broker.acquire_all(KEYS, **options) }
    end
    ['k', nil, 7, ['k', 1], ['k', nil]].each { |keys| assert_raises(TypeError) { broker.acquire_all(keys) } }
    assert_raises(TypeError) { broker.acquire_all(KEYS, wait: '10') }
    assert free?(broker, 'k')
    [broker.begin_acquire_all(KEYS), broker.acquire_all(%w[d e])].each do |bound|
      assert_raises(TypeError) { Marshal.dump(bound) }
    end
  end

  def test_late_grant_raises_insufficient_lease
    broker = connect
    acquire = broker.begin_acquire_all(KEYS, lease: 60, min_remaining: 58)
    Support.until('all grants') { !free?(broker, 'c') }
    sleep 1.8
    assert_raises(Ticketing::InsufficientLease) { acquire.tickets }
    # The locks are released in the background, long before their leases expire.
    broker.acquire_all(KEYS, wait: 20).release
  end

  def test_inherited_tickets_raise_forked
    broker = connect
    held = broker.acquire_all(KEYS, lease: 200, keep: 3600)
    acquire = broker.begin_acquire_all(KEYS, wait: 200)
    reader, writer = IO.pipe
    pid = fork do
      kinds = [-> { held.release }, -> { held.renew(9) }, -> { held.keep(9) },
               -> { held.detach }, -> { acquire.tickets }, -> { acquire.cancel }].map do |attempt|
        attempt.call
        'nothing'
      rescue Ticketing::Error => e
        e.class.name
      end
      writer.puts kinds.uniq.join(' '), held.remaining
      writer.close
      # Inherited objects are finalized when the child exits.
    end
    writer.close
    assert_equal "Ticketing::Forked\n0.0\n", Timeout.timeout(Support::TIMEOUT_SECS) { reader.read }
    assert_predicate Timeout.timeout(Support::TIMEOUT_SECS) { Process.wait2(pid).last }, :success?
    assert_operator held.remaining, :>, 0
    refute_predicate held.kept, :lost?
    acquire.cancel
    held.release
  end

  private

  def free?(broker, key)
    broker.try_acquire(key).release
    true
  rescue Ticketing::Timeout
    false
  end
end
