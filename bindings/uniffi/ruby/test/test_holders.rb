# frozen_string_literal: true

require 'rbconfig'

require_relative 'support'

# Stop requests, losses and electors.
class HoldersTest < Minitest::Test
  include Support

  CALLS = [[:hold, 'k'], [:hold, %w[k]], [:campaign, 'k', 'a']].freeze

  def test_a_failed_or_interrupted_block_signals_its_threads
    broker = connect
    CALLS.product([[:kill], [:raise, Interrupt], [:raise, Timeout::Error], [:raise, IOError]]).each do |call, interrupt|
      entered = Queue.new
      thread = Thread.new do
        broker.public_send(*call) { |held| entered.push(held) && sleep }
      rescue Interrupt, Timeout::Error, IOError
        nil
      end
      ticket = entered.pop
      thread.public_send(*interrupt)
      thread.join
      assert_predicate ticket, :lost?, [call, interrupt].inspect
    end
  end

  def test_garbage_collection_does_not_end_the_block_of_an_unreachable_fiber
    program = ruby(<<~RUBY)
      [[:hold, 'a'], [:hold, %w[b]], [:campaign, 'c', 'value']].each do |call|
        # The stack of a finished thread cannot keep the fiber alive.
        Thread.new { Fiber.new { broker.public_send(*call) { Fiber.yield } }.resume }.join
      end
      4.times { GC.start }
      warn %w[a b c].map { |key| broker.status(key).holders }.inspect
    RUBY
    assert_equal '[1, 1, 1]', program.line(/^\[.*\]/)[0]
  end

  def test_a_copy_of_a_ticket_shares_its_lock
    program = ruby(<<~RUBY)
      originals = [broker.acquire('a'), broker.acquire_all(%w[b])]
      Thread.new { originals.each { |ticket| [ticket.dup, ticket.clone, ticket.clone(freeze: true)] } }.join
      copies = Thread.new { [broker.acquire('c').dup, broker.acquire_all(%w[d]).clone.dup] }.value
      4.times { GC.start }
      warn (originals + copies).map(&:ended?).inspect
    RUBY
    assert_equal '[false, false, false, false]', program.line(/^\[.*\]/)[0]
  end

  def test_a_block_with_a_frozen_ticket_raises_its_own_exception
    assert_raises(IOError) { connect.hold('k') { |ticket| ticket.freeze && raise(IOError) } }
  end

  def test_threads_should_stop_after_any_block
    ticket = connect.hold('k', &:itself)
    assert_equal [true, true, false], [ticket.should_stop?, ticket.wait_for_stop, ticket.lost?]
  end

  def test_a_cancellation_withdraws_a_waiter_and_signals_a_block
    broker = connect
    CALLS.each do |call|
      cancellation = Ticketing::Cancellation.new
      broker.public_send(*call, cancellation:) do |held|
        waiter = Thread.new { broker.public_send(*call, cancellation:) { flunk } }
        Support.until('the waiter to queue') { broker.status('k').waiters == 1 }
        refute held.wait_for_stop(0.01)
        cancellation.cancel
        assert_raises(Ticketing::Cancelled) { waiter.join }
        assert_equal [true, false, 1], [held.wait_for_stop(60), held.loss_only.lost?, broker.status('k').holders]
      end
      assert_raises(Ticketing::Cancelled) { broker.public_send(*call, cancellation:) { flunk } }
    end
  end

  def test_a_loss_is_a_warning_in_a_forked_child_too
    program = ruby(<<~RUBY)
      key = fork ? 'parent' : 'child'
      broker.hold(key, lease: 2, keep: 0) { |ticket| ticket.monitor.lost } rescue nil
      Process.waitall
    RUBY
    %w[parent child].each { |key| program.line(/ticketing: (?=.*lost).*#{key}/) }
  end

  def test_an_elector_reports_an_exception_and_campaigns_again
    broker = connect
    tokens = []
    elector = broker.elector('k', 'a') do |ticket|
      raise NotImplementedError, 'inside' if tokens.push(ticket.token).one?

      ticket.wait_for_stop
    end
    assert_output(nil, /election "k".*inside/) do
      elector.running do
        Support.until('the second term') { tokens.size == 2 }
        GC.start
        assert_equal [true, tokens.last], [elector.leader?, elector.token]
      end
    end
    assert_equal [nil, nil], [elector.token, broker.leader('k')]
  end

  def test_a_stop_that_times_out_leaves_the_block_its_lock
    broker = connect
    entered = Queue.new
    finish = Queue.new
    broker.elector('k', 'a') { |ticket| entered.push(ticket) && finish.pop }.running do |elector|
      ticket = entered.pop
      assert_raises(Ticketing::InvalidInput) { elector.stop(-1) }
      refute_predicate ticket, :should_stop?
      assert_raises(Ticketing::Timeout) { elector.stop(0.05) }
      assert_equal [true, false, ticket.token], [ticket.should_stop?, ticket.loss_only.lost?, broker.leader('k').token]
    ensure
      finish.close
    end
  end

  def test_stop_before_start_within_the_block_and_twice
    program = ruby(<<~RUBY)
      broker.elector('k', 'a') {}.stop
      stopped = Queue.new
      elector = broker.elector('k', 'a') { stopped << elector.stop }
      elector.start
      stopped.pop
      elector.stop
    RUBY
    assert_predicate program.status, :success?
    assert_equal ['before start', 'more than once'], program.lines.join.scan(/before start|more than once/).sort
  end

  def test_errors_spell_options_as_ruby_does
    broker = connect(address = start_server)
    {
      /invalid hold_at_least/ => -> { broker.acquire('k', hold_at_least: -1) },
      /invalid drain_timeout/ => -> { connect(address, drain_timeout: -1) },
      /invalid deadline/ => -> { broker.campaign('k', 'a', deadline: -1) },
      /invalid expect_domain "notHex"/ => -> { connect(address, expect_domain: 'notHex') },
      /secret and secret_file/ => -> { connect(address, secret: 'a secret of 16+ bytes', secret_file: 'x') }
    }.each { |message, call| assert_match message, assert_raises(Ticketing::InvalidInput, &call).message }
    assert_raises(TypeError) { broker.acquire('k', cancellation: true) }
    assert_raises(ArgumentError) { broker.elector('k', 'a') }
  end

  private

  def ruby(source)
    child(RbConfig.ruby, '-e', "require 'ticketing'; broker = Ticketing::Broker.new(ARGV[0])\n#{source}", start_server)
  end
end
