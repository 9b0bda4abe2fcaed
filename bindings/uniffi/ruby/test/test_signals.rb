# frozen_string_literal: true

require 'rbconfig'

require_relative 'support'

# Ruby cannot defer a `trap` handler, so its exception can arrive between any two steps of the gem.
class SignalsTest < Minitest::Test
  include Support

  # Like SystemExit and Interrupt, it is not a StandardError.
  class Signalled < Exception; end # rubocop:disable Lint/InheritException

  EVENTS = %i[line return b_return c_return].freeze

  SOURCES = File.dirname(Ticketing::LIBRARY)
  GENERATED = File.join(SOURCES, 'ticketing_uniffi.rb')

  # A grant that Ruby never receives is left to expire.
  LEASE = 3

  # Each runs a block under a lock on its key.
  BLOCKS = {
    hold: ->(broker, key, &work) { broker.hold(key, lease: LEASE, &work) },
    try_hold: ->(broker, key, &work) { broker.try_hold(key, lease: LEASE, limit: 2, keep: 3600, &work) },
    several_keys: lambda do |broker, key, &work|
      broker.hold([key, "#{key}+"], lease: LEASE, cancellation: Ticketing::Cancellation.new, &work)
    end,
    campaign: ->(broker, key, &work) { broker.campaign(key, 'a', lease: LEASE, &work) }
  }.freeze

  def setup
    @broker = connect(drain_timeout: 0)
    @broker.wait_ready(TIMEOUT_SECS)
    previous = trap('USR1') { raise Signalled }
    on_teardown { trap('USR1', previous) }
  end

  BLOCKS.each do |name, block|
    define_method("test_#{name}_that_returns") do
      assert_no_renewal { |key, arm| arm.call { block.call(@broker, key) { nil } } }
    end

    define_method("test_#{name}_that_raises") do
      assert_no_renewal do |key, arm|
        block.call(@broker, key) { arm.call || raise(IOError) }
      rescue IOError
        nil
      end
    end

    define_method("test_#{name}_that_an_earlier_signal_has_prevented") do
      assert_no_renewal do |key, arm|
        first = TracePoint.new(:call) { raise IOError }
        first.enable(target: Ticketing::Holding.instance_method(:start_block)) do
          TracePoint.new(:raise) { arm.call }.enable { block.call(@broker, key) { flunk } }
        end
      rescue IOError
        nil
      end
    end
  end

  def test_adopt
    assert_no_renewal do |key, arm|
      grant = @broker.acquire(key, lease: LEASE).detach
      arm.call { @broker.adopt(grant, lease: LEASE, keep: 3600) { nil } }
    end
  end

  def test_running_elector
    assert_no_renewal do |key, arm|
      elector = @broker.elector(key, 'a', lease: LEASE, &:wait_for_stop)
      arm.call { elector.running { Thread.new { Support.until('the term') { elector.leader? } }.join } }
    end
  end

  def test_running_does_not_stop_an_elector_that_it_cannot_start
    elector = @broker.elector('k', 'a', &:wait_for_stop).start
    Support.until('the term') { elector.leader? }
    assert_raises(Ticketing::InvalidInput) { elector.running { flunk } }
    assert_predicate elector, :leader?
    elector.stop
  end

  def test_a_signal_that_prevents_the_exit_still_stops_the_threads_of_the_block
    monitor = nil
    TracePoint.new(:call) { raise Signalled }.enable(target: Ticketing::Holding.instance_method(:end_block)) do
      assert_raises(Signalled) { @broker.hold('k') { |ticket| monitor = ticket.monitor } }
    end
    assert_predicate monitor, :lost?
  end

  def test_a_signal_while_an_argument_is_encoded_frees_no_buffer_twice
    program = child({}, RbConfig.ruby, '-e', <<~RUBY)
      require 'ticketing'
      # The reallocation of the buffer is interrupted. The generated code rescues only a StandardError.
      (1..160).each do |size|
        trace = TracePoint.new(:c_return) { raise IOError if _1.method_id.end_with?('_reserve') }
        trace.enable { Ticketing.key_for('k' * 100 * size) }
        abort 'the call was not interrupted'
      rescue IOError
        nil
      end
    RUBY
    assert_predicate program.status, :success?, program.lines.first(5).join
  end

  private

  def assert_no_renewal(&)
    keys = each_step(&)
    assert_operator keys.size, :>, 10
    keys.each { |key| assert_free(key) }
  end

  def assert_free(key)
    @broker.acquire(key, wait: TIMEOUT_SECS).discard
  rescue Ticketing::Timeout
    flunk "the lock is still renewed after a signal at #{@locations[key]}"
  end

  # Yields a new key, and a lambda that starts to count the steps and then yields. The first run gets a signal at the
  # first step, and so on, until a run finishes without one. Returns the keys.
  def each_step
    @locations = {}
    # The collection of a ticket would end some renewals, and so hide a leak.
    GC.disable
    capture_subprocess_io do
      (1..).each do |step|
        key = "step:#{step}"
        trace = signal_at(step, key)
        begin
          yield key, ->(&work) { (trace.enable unless trace.enabled?).then { work&.call } }
        rescue Signalled
          nil
        ensure
          trace.disable
        end
        break unless @locations.key?(key)
      end
    end
    @locations.keys
  end

  def step?(event)
    # Ruby reports this call while it raises an exception, but runs no handler there.
    return false if event.method_id == :backtrace
    # The generated code has thousands of steps, of which only the native calls have an effect.
    return event.method_id&.start_with?('uniffi_ticketing') if event.path == GENERATED

    event.path.start_with?(SOURCES)
  end

  def signal_at(step, key)
    TracePoint.new(*EVENTS) do |event|
      next unless Thread.current == Thread.main && step?(event) && (step -= 1).zero?

      @locations[key] = event.inspect
      Process.kill('USR1', Process.pid)
      # The handler interrupts this.
      sleep TIMEOUT_SECS
    end
  end
end
