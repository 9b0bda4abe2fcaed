# frozen_string_literal: true

require 'rbconfig'

require_relative 'support'

# What the gem adds to the core's `hold` and `from_env`.
class HoldTest < Minitest::Test
  include Support

  def test_hold_returns_the_value_of_its_block
    broker = connect
    assert_equal 'k', broker.hold('k', &:key)
    assert_equal %w[j k], broker.try_hold(%w[k j]) { |both| both.tokens.keys }
    assert_includes assert_raises(ArgumentError) { broker.try_hold('k') }.message, 'wait: 0'
    assert_raises(ArgumentError) { broker.try_hold('k', resolve: false) { flunk } }
  end

  def test_block_on_one_key_calls_no_generated_function
    broker = connect
    broker.hold('k') { nil }
    # Finalizers call them too.
    GC.start
    GC.disable
    calls = []
    trace = TracePoint.new(:call) { |event| calls << event.method_id if event.method_id.start_with?('rust_call') }
    trace.enable(target_thread: Thread.current) do
      broker.hold('k', &:token)
      broker.try_hold('k', lease: 5, limit: 2, &:slot)
    end
    assert_empty calls
    trace.enable(target_thread: Thread.current) { broker.hold('k', &:remaining) }
    refute_empty calls
  ensure
    GC.enable
  end

  def test_ticket_of_a_block_equals_that_of_an_unscoped_hold
    broker = connect
    fields = ->(it) { [it.key, it.key.encoding, it.domain, it.domain.encoding, it.slot, it.limit, it.token - it.generation] }
    [{}, { shared: true }, { limit: 300 }].each do |options|
      unscoped = broker.unscoped_hold('é', **options).tap(&:release)
      ticket = broker.hold('é', **options, &:itself)
      GC.start
      assert_equal fields.call(unscoped), fields.call(ticket)
      assert_equal [true, 0, false, true], [ticket.ended?, ticket.remaining, ticket.lost?, ticket.should_stop?]
    end
  end

  def test_block_rejects_the_same_input_as_an_unscoped_hold
    broker = connect
    options = [{ wait: Float::NAN }, { lease: Float::INFINITY }, { wait: -1e-9 }, { limit: 2**64 }, { limit: 2, shared: true }]
    calls = options.map { ['k', _1] } + ['', 'two words', 'k' * 129, "\xFF"].map { [_1, {}] }
    calls.each do |key, option|
      expected = assert_raises(Ticketing::InvalidInput) { broker.unscoped_hold(key, **option) }
      assert_equal expected.message, assert_raises(Ticketing::InvalidInput) { broker.hold(key, **option) { flunk } }.message
    end
  end

  def test_only_the_block_of_an_abandoned_fiber_warns_when_it_is_collected
    program = child({ 'TICKETING_SERVERS' => start_server }, RbConfig.ruby, '-e', <<~RUBY)
      require 'ticketing'
      $VERBOSE = true # prints the exceptions of finalizers
      broker = Ticketing.from_env
      Thread.new do
        broker.hold('finished') { broker.try_hold('finished') { nil } }
        Fiber.new { broker.hold('abandoned') { Fiber.yield } }.resume
      end.join
      GC.start until ObjectSpace.each_object(Ticketing.const_get(:DirectHold)) { nil }.zero?
    RUBY
    assert_predicate program.status, :success?, program.lines.join
    assert_equal %w[abandoned], program.lines.map { |line| line[/HOLD_LEAKED.*?"(\w+)"/, 1] || line }
  end

  def test_try_hold_skips_only_its_own_timeout
    broker = connect
    broker.hold('held') do
      assert_nil broker.try_hold('held') { flunk }
      assert_raises(Ticketing::Timeout) { broker.try_hold('free') { broker.try_acquire('held') } }
    end
  end

  def test_every_return_after_a_loss_raises
    broker = connect
    lose = ->(ticket) { broker.release(ticket.key, ticket.token) }
    [
      -> { broker.hold('k') { |ticket| break lose.call(ticket) } },
      -> { broker.hold('k') { |ticket| return lose.call(ticket) } },
      -> { catch { |tag| broker.hold('k') { |ticket| throw tag, lose.call(ticket) } } },
      -> { broker.try_hold('k', &lose) }
    ].each { |call| assert_equal :not_held, assert_raises(Ticketing::NotHeld, &call).loss_reason }
  end

  def test_ending_the_ticket_early_does_not_hide_a_loss
    broker = connect
    %i[release discard].each do |ending|
      assert_equal :result, broker.hold("kept-#{ending}") { |ticket| ticket.public_send(ending).then { :result } }
      error = assert_raises(Ticketing::NotHeld) do
        broker.hold('k') do |ticket|
          broker.release(ticket.key, ticket.token)
          ticket.dup.freeze.public_send(ending)
        rescue Ticketing::NotHeld
          nil
        end
      end
      assert_equal :not_held, error.loss_reason
    end
    assert_raises(Ticketing::InvalidInput) { broker.hold('k', &:detach) }
    broker.try_acquire('k').release
  end

  def test_exception_and_kill_take_precedence_over_a_loss
    broker = connect
    lose = ->(ticket) { broker.release(ticket.key, ticket.token) }
    _, stderr = capture_subprocess_io do
      assert_raises(IOError) { broker.hold('k') { |ticket| lose.call(ticket) || raise(IOError) } }
      assert_nil Thread.new { broker.hold('k') { |ticket| lose.call(ticket) || Thread.exit } }.value
    end
    assert_equal 2, stderr.scan('lock was lost while its block was running').size, stderr
  end

  def test_block_that_cannot_start_does_not_warn_about_its_release
    [[:hold, 'k'], [:hold, %w[j k]], [:try_hold, 'k']].each do |call, keys|
      broker = connect(drain_timeout: 0)
      # Closes the client after the grant is claimed, and before the block starts.
      trace = TracePoint.new(:call) { broker.close }
      _, stderr = capture_io do
        trace.enable(target: Ticketing::Holding.instance_method(:start_block)) do
          assert_raises(Ticketing::NotHeld) { broker.public_send(call, keys) { flunk } }
        end
      end
      assert_empty stderr, "#{call} #{keys}"
    end
  end

  def test_forked_child_does_not_report_success
    program = child({ 'TICKETING_SERVERS' => start_server }, RbConfig.ruby, '-e', <<~RUBY)
      require 'ticketing'
      begin
        Ticketing.from_env.hold('k') { fork&.then { |pid| Process.wait(pid) } }
        puts 'ok'
      rescue Ticketing::Forked
        puts 'forked'
      end
    RUBY
    assert_predicate program.status, :success?, program.lines.join
    assert_equal %W[forked\n ok\n], program.lines
  end

  def test_from_env_reads_the_environment_of_the_runtime
    address = start_server
    # The CLI exports its lock's variables to the program.
    command = [Support.binary('ticketing'), 'hold', 'outer', '--server', address, '--', RbConfig.ruby, '-e']
    program = child({ 'TICKETING_SERVERS' => nil }, *command, <<~'RUBY', address)
      require 'ticketing'
      def attempt(**settings)
        puts Ticketing.from_env(**settings).hold('inner', &:key)
      rescue Ticketing::InvalidInput => e
        puts e.message
      end
      attempt
      ENV.update('TICKETING_SERVERS' => ARGV[0], "TICKETING_\xFF" => "\xFF", "\xFF" => "\xFF")
      attempt(drain_timeout: -1)
      attempt(max_pending: 0)
      attempt(drain_timeout: 25, max_pending: 8, only_configured: true)
    RUBY
    assert_predicate program.status, :success?, program.lines.join
    assert_match(/TICKETING_SERVERS is not set.*\n.*drain_timeout.*\n.*pending requests.*\ninner$/, program.lines.join)
  end
end
