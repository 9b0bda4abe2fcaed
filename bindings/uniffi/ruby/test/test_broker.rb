# frozen_string_literal: true

require 'json'
require 'net/http'

require_relative 'support'

# The client API against a real server.
class BrokerTest < Minitest::Test
  include Support

  def test_acquire_and_release
    broker = connect
    ticket = broker.acquire('seat:12', wait: 5, lease: 10)
    assert_equal 'seat:12', ticket.key
    assert_kind_of Integer, ticket.token
    assert_match(/\A[0-9a-f]{32}\z/, ticket.domain)
    assert_operator ticket.remaining, :>, 0
    assert_operator ticket.remaining, :<=, 10
    assert_nil ticket.release
    assert_equal 0, ticket.remaining

    following = broker.acquire('seat:12')
    assert_operator following.token, :>, ticket.token
    assert_operator following.remaining, :>, 40, 'a lease of 60 s is the default'
    following.release
  end

  def test_try_acquire_of_held_lock_times_out
    broker = connect
    held = broker.acquire('k')
    [-> { broker.try_acquire('k', lease: 3) }, -> { broker.acquire('k', wait: 0) }].each do |attempt|
      error = assert_raises(Ticketing::Timeout, &attempt)
      assert_equal [:timeout, 'k'], [error.kind, error.key]
      assert_kind_of Integer, error.owner
      assert_nil error.cause
    end
    held.release
  end

  def test_ticket_is_released_or_detached_only_once
    broker = connect
    ticket = broker.acquire('k')
    ticket.release
    error = assert_raises(Ticketing::NotHeld) { ticket.release }
    assert_equal ['k', ticket.token], [error.key, error.token]
    assert_raises(Ticketing::NotHeld) { ticket.detach }
    assert_nil ticket.discard

    grant = broker.acquire('k').detach
    assert_operator grant.remaining, :>, 0
    assert_raises(Ticketing::Timeout) { broker.try_acquire('k') }
    broker.release(grant.key, grant.token)
    assert_raises(Ticketing::NotHeld) { broker.release(grant.key, grant.token) }

    broker.acquire('k').discard
    broker.acquire('k').release
  end

  def test_block_releases_on_every_exit_path
    broker = connect
    assert_equal 7, broker.hold('k') { 7 }
    assert_raises(ZeroDivisionError) { broker.hold('k') { 1 / 0 } }
    assert_equal :early, (broker.hold('k') { break :early })
    catch(:out) { broker.hold('k') { throw :out } }
    broker.hold('k', &:release)
    broker.adopt(broker.acquire('k').detach, &:detach).then { |grant| broker.release(grant.key, grant.token) }
    broker.try_acquire('k').release
  end

  def test_every_block_fails_after_a_loss
    broker = connect
    lose = ->(ticket) { broker.release('k', ticket.token) }
    [%w[hold k], %w[try_hold k], %w[campaign k a], ['adopt']].each do |call, *args|
      run = ->(&block) { broker.public_send(call, *(args.empty? ? [broker.acquire('k').detach] : args), &block) }
      assert_equal :not_held, assert_raises(Ticketing::NotHeld) { run.call(&lose) }.loss_reason
      _, log = capture_subprocess_io do
        assert_raises(ZeroDivisionError) { run.call { |ticket| lose.call(ticket) || (1 / 0) } }
      end
      assert_match(/lock was lost while its block was running key="k"/, log)
    end
  end

  def test_late_grant_raises_insufficient_lease
    broker = connect
    # Holds the GVL, as many extensions do.
    busy = Module.new do
      extend FFI::Library
      ffi_lib FFI::Library::LIBC
      attach_function :usleep, [:uint], :int
    end
    [-> { broker.acquire('k', lease: 60, min_remaining: 59) }, -> { broker.acquire('k', lease: 1) }].each do |attempt|
      # The lease expires while no Ruby thread can run.
      broker.acquire('k', lease: 1).detach
      waiting = Thread.new { assert_raises(Ticketing::InsufficientLease, &attempt) }
      Support.until('the waiter to block') { waiting.status == 'sleep' }
      busy.usleep(3_000_000)
      assert_equal 'k', waiting.value.key
    end
    broker.acquire('k').release
  end

  def test_lease_expiry_grants_next_waiter
    broker = connect
    short = broker.acquire('k', lease: 1)
    following = broker.acquire('k', wait: 30)
    assert_operator following.token, :>, short.token
    assert_equal 0, short.remaining
    assert_raises(Ticketing::NotHeld) { short.release }
    following.release
  end

  def test_queue_is_fifo_and_cancel_leaves_it
    broker = connect
    held = broker.acquire('k')
    waiting = Array.new(10) do |index|
      acquire = broker.begin_acquire('k', wait: 100)
      Support.until("queue position #{index + 1}") { acquire.place.place == index + 1 }
      acquire
    end
    assert_equal 10, waiting.first.place.waiters
    waiting[4].cancel
    error = assert_raises(Ticketing::Cancelled) { waiting[4].ticket }
    assert_equal :cancelled, error.kind
    Support.until('the waiter to leave') { waiting[5].place.place == 5 }
    order = Queue.new
    threads = waiting.each_with_index.reject { |_, index| index == 4 }.map do |acquire, index|
      Thread.new { acquire.ticket.tap { order << index }.release }
    end
    held.release
    threads.each(&:join)
    assert_equal [0, 1, 2, 3, 5, 6, 7, 8, 9], Array.new(order.size) { order.pop }
  end

  def test_ticket_is_taken_once_and_cancel_releases_unclaimed_grant
    broker = connect
    acquire = broker.begin_acquire('k')
    acquire.ticket.release
    assert_raises(Ticketing::InvalidInput) { acquire.ticket }
    acquire.cancel

    acquire = broker.begin_acquire('k')
    Support.until('the grant') { held?(broker, 'k') }
    acquire.cancel
    assert_raises(Ticketing::Cancelled) { acquire.ticket }
    broker.acquire('k').release
  end

  def test_process_local_objects_cannot_be_marshalled
    broker = connect
    ticket = broker.acquire('k')
    [broker, ticket, broker.begin_acquire('k')].each do |bound|
      assert_raises(TypeError) { Marshal.dump(bound) }
    end
    assert_equal ticket.token, Marshal.load(Marshal.dump(ticket.detach)).token

    error = Ticketing::Indeterminate.new('lost', key: 'k', owner: (2**64) - 1)
    error.acquire = broker.begin_acquire('k')
    error.set_backtrace(['here'])
    copy = Marshal.load(Marshal.dump(error))
    assert_equal ['lost', 'k', (2**64) - 1, ['here']], [copy.message, copy.key, copy.owner, copy.backtrace]
    assert_raises(Ticketing::InvalidInput) { copy.verify }
  end

  def test_close_fails_pending_acquires
    address = start_server
    broker = connect(address)
    held = broker.acquire('k')
    waiting = broker.begin_acquire('k', wait: 200)
    Support.until('the waiter to block') { waiting.place.place == 1 }
    closing = Thread.new { broker.close }
    error = assert_raises(Ticketing::Error) { waiting.ticket }
    assert_includes %i[closed indeterminate], error.kind
    closing.join
    broker.close
    assert_equal 0, held.remaining
    assert_raises(Ticketing::Closed) { held.release }
    connect(address).tap { |other| other.wait_ready(60) }.try_acquire('k').release
    assert_raises(Ticketing::Closed) { broker.acquire('k') }
    assert_raises(Ticketing::Closed) { broker.wait_ready(1) }

    opened = Ticketing::Broker.open(start_server) { |inner| inner.hold('k') { inner } }
    assert_raises(Ticketing::Closed) { opened.acquire('k') }
  end

  def test_comma_separated_addresses
    address = start_server
    broker = connect("#{address}, 127.0.0.1:1")
    broker.acquire('k').release
    assert_equal [address, '127.0.0.1:1'], broker.connections.map(&:address)
  end

  def test_connections_reports_status
    broker = connect
    broker.wait_ready(60)
    connections = broker.connections
    assert connections.any?(&:open)
    assert_match(/\A[0-9a-f]{32}\z/, connections.find(&:open).domain)

    # Bound but not listening, so connections are refused.
    closed_port = Addrinfo.tcp('127.0.0.1', 0).bind
    on_teardown { closed_port.close }
    unreachable = connect(closed_port.local_address.inspect_sockaddr)
    assert_raises(Ticketing::NotConnected) { unreachable.wait_ready(0.3) }
    assert_match(/connect/, Support.until('a connection error') { unreachable.connections.first.last_error })
  end

  def test_admin_api_shows_client_name
    server, address = serve('--admin', '127.0.0.1:0')
    admin = server.line(/listening.*admin=(\S+)/)[1]
    connect(address, client_name: 'payroll 2').hold('k') do
      lock = JSON.parse(Net::HTTP.get(URI("http://#{admin}/locks/k")))
      assert_equal 'payroll 2', lock['client_name']
    end
  end

  def test_wrong_secret_raises_auth
    secret = 'a secret of 16+ bytes'
    _, address = serve(env: { 'TICKETING_CLIENT_SECRET' => secret })
    right = connect(address, secret: secret)
    right.acquire('k').release
    wrong = connect(address, secret: 'another secret of 16+ bytes')
    error = assert_raises(Ticketing::Auth) { wrong.wait_ready(60) }
    refute_includes error.message, 'another secret'
    refute_includes wrong.inspect, 'another secret'
  end

  private

  def held?(broker, key)
    broker.try_acquire(key).discard
    false
  rescue Ticketing::Timeout
    true
  end
end
