# frozen_string_literal: true

require 'socket'

require_relative 'support'

# Client-side input validation and integer precision.
class InputsTest < Minitest::Test
  include Support

  # A listener that never responds, so no acquire can succeed.
  def setup
    @listener = TCPServer.new('127.0.0.1', 0)
    @broker = connect("127.0.0.1:#{@listener.addr[1]}")
  end

  def teardown
    super
    @listener.close
  end

  def assert_invalid
    error = assert_raises(Ticketing::InvalidInput) { yield }
    assert_equal :invalid_input, error.kind
    refute_empty error.message
    assert_nil error.cause
  end

  def test_keys
    ['', 'k' * 129, 'two words', "two\nlines", "bad \xFF utf-8", "\xFF".b].each do |key|
      assert_invalid { @broker.acquire(key) }
      assert_invalid { @broker.try_acquire(key) }
      assert_invalid { @broker.release(key, 1) }
    end
    [nil, 7, :symbol, ['k']].each do |key|
      assert_raises(TypeError) { @broker.acquire(key) }
      assert_raises(TypeError) { @broker.release(key, 1) }
    end
  end

  def test_key_for_maps_any_string
    assert_equal 'seat:12', Ticketing.key_for('seat:12')
    assert_equal 'Main_Hall#9a944fd26a72d6044726d73b90a44b8a', Ticketing.key_for('Main Hall')
    ['é'.encode('ISO-8859-1'), 'é'.b].each { |name| assert_equal 'é', Ticketing.key_for(name) }
    refute_equal Ticketing.key_for("\xFF"), Ticketing.key_for("\xFE")
    assert_match(/name/, assert_raises(TypeError) { Ticketing.key_for(7) }.message)
  end

  def test_grants
    ['', '{', '[]', {}, [], { key: 'k', token: 1.5 }, { key: 'k', token: Float::NAN }, "\xFF"].each do |grant|
      assert_invalid { @broker.adopt(grant) }
    end
    [nil, 7, [nil]].each { |grant| assert_match(/grant/, assert_raises(TypeError) { @broker.adopt(grant) }.message) }
    assert_invalid { Ticketing::Grant.new(key: 'k').to_json }
  end

  def test_errors_are_transient_or_permanent
    assert_predicate assert_raises(Ticketing::NotConnected) { @broker.wait_ready(0) }, :transient?
    [Ticketing::Auth, Ticketing::Cancelled, Ticketing::Error].each { |kind| refute_predicate kind.new, :transient? }
  end

  def test_times
    [2**32, -1, Float::NAN].each { |secs| assert_invalid { @broker.acquire('k', hold_at_least: secs) } }
    [86_401, 1e300, 10**400, -1, -0.001, Float::NAN, Float::INFINITY, -Float::INFINITY].each do |wait|
      assert_invalid { @broker.acquire('k', wait: wait) }
    end
    [0, 0.0, 251, 250.5, 1e300, -1, Float::NAN, Float::INFINITY].each do |lease|
      assert_invalid { @broker.acquire('k', lease: lease) }
      assert_invalid { @broker.try_acquire('k', lease: lease) }
    end
    [-1, Float::NAN, 30, 10**20].each { |left| assert_invalid { @broker.acquire('k', lease: 30, min_remaining: left) } }
    [-1, Float::NAN, Float::INFINITY].each { |timeout| assert_invalid { @broker.wait_ready(timeout) } }
    ['10', :ten, [1], true].each do |time|
      assert_raises(TypeError) { @broker.acquire('k', wait: time) }
      assert_raises(TypeError) { @broker.acquire('k', lease: time) }
      assert_raises(TypeError) { @broker.wait_ready(time) }
    end
  end

  def test_errors_spell_options_in_snake_case
    error = assert_raises(Ticketing::InvalidInput) { @broker.acquire('k', hold_at_least: -1) }
    assert_match(/\Ainvalid hold_at_least/, error.message)
    error = assert_raises(Ticketing::InvalidInput) { connect('127.0.0.1:1', secret_file: '/nonexistent/myFile') }
    assert_match(%r{secret_file /nonexistent/myFile}, error.message)
  end

  def test_limits
    [0, -1, 65_536, 2**32 + 2, 2**64 + 2].each { |limit| assert_invalid { @broker.acquire('k', limit:) } }
    [2.5, '2', true, false].each { |limit| assert_raises(TypeError) { @broker.acquire('k', limit:) } }
    assert_invalid { @broker.acquire('k', shared: true, limit: 2) }
    [{ shared: true }, { limit: 2 }].each { |options| assert_invalid { @broker.acquire_all(%w[a b], **options) } }
    waiting = @broker.begin_acquire('k', limit: 2)
    [1, 2**64 + 2].each { |limit| assert_invalid { waiting.set_limit(limit) } }
    assert_raises(TypeError) { waiting.set_limit(2.5) }
  end

  def test_elections
    ['', "two\nlines", "\xFF"].each { |value| assert_invalid { @broker.campaign('k', value) } }
    assert_match(/value/, assert_raises(TypeError) { @broker.campaign('k', nil) }.message)
    assert_raises(TypeError) { @broker.campaign('k', 'a', wait: '5') }
    %i[status leader watch].each { |call| assert_raises(TypeError) { @broker.public_send(call, :k) } }
  end

  def test_tokens
    [-1, 2**64, 10**30].each { |token| assert_invalid { @broker.release('k', token) } }
    [1.0, '1', nil, 1r].each { |token| assert_raises(TypeError) { @broker.release('k', token) } }
  end

  def test_settings
    assert_invalid { Ticketing::Broker.new }
    assert_invalid { Ticketing::Broker.new('no port') }
    assert_invalid { Ticketing::Broker.new("bad \xFF:1") }
    assert_invalid { Ticketing::Broker.new('127.0.0.1:1', max_pending: 0) }
    assert_invalid { Ticketing::Broker.new('127.0.0.1:1', max_pending: -1) }
    assert_invalid { Ticketing::Broker.new('127.0.0.1:1', max_pending: 2**32) }
    assert_invalid { Ticketing::Broker.new('127.0.0.1:1', expect_domain: 'abc') }
    assert_raises(Ticketing::Tls) { Ticketing::Broker.new('127.0.0.1:1', tls: { ca_file: '/nonexistent.pem' }) }
    assert_raises(TypeError) { Ticketing::Broker.new(5225) }
    assert_raises(TypeError) { Ticketing::Broker.new('127.0.0.1:1', secret: 7) }
    assert_raises(TypeError) { Ticketing::Broker.new('127.0.0.1:1', max_pending: 1.5) }
    assert_raises(ArgumentError) { Ticketing::Broker.new('127.0.0.1:1', lease: 7) }
    assert_raises(ArgumentError) { Ticketing::Broker.new('127.0.0.1:1', tls: { ca: 'x' }) }
  end

  def test_tokens_are_exact
    [(2**53) - 1, 2**53, (2**53) + 1, 2**63, (2**64) - 1].each do |token|
      broker = connect
      error = assert_raises(Ticketing::NotHeld) { broker.release('k', token) }
      assert_equal token, error.token
    end
  end

  def test_every_kind_of_error_has_a_class
    kinds = TicketingUniffi::TicketError.constants
    assert_operator kinds.size, :>=, 14
    kinds.each { |kind| assert_operator Ticketing.const_get(kind), :<, Ticketing::Error }
  end
end
