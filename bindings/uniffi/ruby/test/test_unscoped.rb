# frozen_string_literal: true

require 'rbconfig'

require_relative 'support'

# `unscoped_hold`: garbage collection, interrupts, fork and exit.
class UnscopedTest < Minitest::Test
  include Support

  def test_a_missing_or_surplus_block_is_rejected_before_anything_is_sent
    broker = connect
    ['k', %w[j k]].each do |keys|
      # A request would leave the key held, even if it was released at once.
      options = { hold_at_least: 200 }
      calls = [-> { broker.hold(keys, **options) }, -> { broker.try_hold(keys, **options) }, lambda do
        String broker.hold(keys, **options) do
          flunk
        end
      end]
      calls.each { |call| assert_includes assert_raises(ArgumentError, &call).message, 'unscoped_hold' }
    end
    assert broker.try_hold(%w[j k]) { true }
  end

  def test_collecting_the_ticket_and_its_client_does_not_end_the_hold
    address = start_server
    program = child({ 'TICKETING_SERVERS' => address }, RbConfig.ruby, '-e', <<~RUBY)
      require 'ticketing'
      $stdout.sync = true
      Thread.new { ['k', %w[a b]].each { |keys| Ticketing.from_env.unscoped_hold(keys, lease: 3) } }.join
      [Ticketing::Holding, TicketingUniffi::Tickets, TicketingUniffi::TicketBroker].each do |type|
        GC.start until ObjectSpace.each_object(type) { nil }.zero?
      end
      puts 'collected'
      sleep
    RUBY
    program.line(/collected/)
    broker = connect(address)
    { 'k' => 4, 'a' => 0, 'b' => 0 }.each { |key, wait| assert_raises(Ticketing::Timeout) { broker.unscoped_hold(key, wait:) } }
    assert_equal ["collected\n"], program.lines.grep_v(/TICKETING_HOLD_LEAKED/)
  end

  def test_collected_ticket_warns_once_and_only_if_it_is_still_held
    program = child({ 'TICKETING_SERVERS' => start_server }, RbConfig.ruby, '-e', <<~RUBY)
      require 'ticketing'
      $VERBOSE = true # prints the exceptions of finalizers
      broker = Ticketing.from_env
      collect = -> { GC.start until ObjectSpace.each_object(TicketingUniffi::Tickets) { nil }.zero? }
      GC.disable
      Thread.new do
        broker.unscoped_hold('copied').dup
        broker.unscoped_hold(%w[a b])
        broker.unscoped_hold('stopped').request_stop
        broker.unscoped_hold('released').release
        broker.unscoped_hold('deferred', hold_at_least: 60).release
        lost = broker.unscoped_hold('lost')
        broker.release('lost', lost.token)
        lost.renew(30) rescue nil
      end.join
      Process.wait(fork(&collect))
      collect.call
    RUBY
    assert_predicate program.status, :success?, program.lines.join
    warnings = program.lines.grep_v(/lock was lost while its block was running key="lost"/)
    assert_equal %w[a copied stopped], warnings.map { |line| line[/HOLD_LEAKED.*?"(\w+)"/, 1] || line }.sort
  end

  def test_cancellation_governs_only_the_wait
    broker = connect
    cancellation = Ticketing::Cancellation.new
    ticket = broker.unscoped_hold('k', cancellation:)
    waiter = Thread.new { broker.unscoped_hold('k', cancellation:) }
    Support.until('the waiter') { broker.status('k').waiters == 1 }
    cancellation.cancel
    assert_raises(Ticketing::Cancelled) { waiter.join }
    refute_predicate ticket, :should_stop?
    assert_raises(Ticketing::InvalidInput) { ticket.detach }
    ticket.release
    assert_nil assert_raises(Ticketing::NotHeld) { ticket.release }.loss_reason
  end

  def test_loss_stays_visible_after_the_release
    broker = connect
    ticket = broker.unscoped_hold('k')
    broker.release('k', ticket.token)
    assert_raises(Ticketing::NotHeld) { ticket.renew(30) }
    assert_equal :not_held, assert_raises(Ticketing::NotHeld) { ticket.release }.loss_reason
    assert_predicate ticket, :lost?
  end

  def test_interrupt_after_the_grant_leaves_no_lock
    broker = connect
    endings = [-> { raise IOError }, -> { throw :interrupt }]
    %i[monitor set_kept].product(%i[call return], endings) do |method, event, ending|
      catch(:interrupt) do
        TracePoint.new(event) { ending.call }.enable(target: Ticketing::Holding.instance_method(method)) do
          assert_raises(IOError) { broker.unscoped_hold('k', lease: 250, keep: 600) }
        end
      end
      broker.unscoped_hold('k').release
    end
  end

  def test_deferring_interrupts_keeps_the_wait_interruptible
    broker = connect
    broker.hold('k') do
      assert_raises(Timeout::Error) do
        Timeout.timeout(0.1) { Thread.handle_interrupt(Object => :on_blocking) { broker.unscoped_hold('k', wait: 3600) } }
      end
    end
  end

  def test_interrupted_release_continues
    broker = connect
    # A minimum hold makes the release a deferred one.
    ticket = broker.unscoped_hold('k', lease: 250, hold_at_least: 0.5)
    TracePoint.new(:call) { raise IOError }.enable(target: Ticketing.const_get(:Waiter).method(:wait)) do
      assert_raises(IOError) { ticket.release }
    end
    broker.unscoped_hold('k').release
  end

  def test_neither_a_forked_child_nor_the_exit_releases
    address = start_server
    program = child({ 'TICKETING_SERVERS' => address }, RbConfig.ruby, '-e', <<~RUBY)
      require 'ticketing'
      ticket = Ticketing.from_env.unscoped_hold('k', lease: 250)
      Process.wait(fork { ticket.release rescue puts $!.kind })
    RUBY
    assert_predicate program.status, :success?, program.lines.join
    assert_equal ["forked\n"], program.lines
    assert_equal 1, connect(address).status('k').holders
  end

  def test_invalid_key_names_the_remedy
    assert_includes assert_raises(Ticketing::InvalidInput) { connect.unscoped_hold('two words') }.message, 'key_for'
  end
end
