# frozen_string_literal: true

require 'rbconfig'

require_relative 'support'

# The ways in which an elector's term ends, and shortages of threads and descriptors.
class ElectorsTest < Minitest::Test
  include Support

  ENDINGS = {
    return: ->(_) {},
    interrupt: ->(_) { raise Interrupt },
    timeout: ->(_) { Timeout.timeout(0.01) { sleep } },
    step_down: ->(ticket) { Thread.new { ticket.step_down }.join && ticket.wait_for_stop }
  }.freeze

  def test_every_ending_signals_the_term_and_starts_another
    broker = connect
    capture_io do
      ENDINGS.each do |name, ending|
        terms = []
        broker.elector('k', 'a') { |ticket| terms.push(ticket).one? ? ending.call(ticket) : ticket.wait_for_stop }.running do
          Support.until("the term after #{name}") { terms.size == 2 }
          assert_equal [true, false], terms.map(&:lost?), name
        end
      end
    end
  end

  def test_an_exception_during_a_campaign_does_not_end_the_elector
    broker = connect
    threads = Queue.new
    rival = nil
    elector = broker.elector('k', 'a') do
      rival ||= broker.begin_acquire('k').tap { |acquire| Support.until('the rival') { acquire.place.place == 1 } }
      threads << Thread.current
    end
    assert_output(nil, /campaign was interrupted.*stray/) do
      elector.running do
        thread = threads.pop
        ticket = rival.ticket
        Support.until('the next campaign') { broker.status('k').waiters == 1 }
        thread.raise(Interrupt, 'stray')
        ticket.release
        Support.until('the next term') { !threads.empty? }
      end
    end
  end

  def test_stop_does_not_wait_in_a_thread_of_the_term
    broker = connect
    stopped = Queue.new
    elector = broker.elector('k', 'a') { stopped << Thread.new { Thread.new { elector.stop(20) || :ok }.value }.value }
    elector.running { assert_equal :ok, Timeout.timeout(Support::TIMEOUT_SECS) { stopped.pop } }
  end

  def test_stop_does_not_wait_in_an_elector_that_the_term_started
    broker = connect
    stopped = Queue.new
    outer = broker.elector('outer', 'a') do |ticket|
      broker.elector('inner', 'a') { stopped << (ticket.should_stop? || outer.stop(20)) }.running { ticket.wait_for_stop }
    end
    capture_io { outer.running { assert_nil Timeout.timeout(Support::TIMEOUT_SECS) { stopped.pop } } }
  end

  def test_a_killed_thread_is_reported
    program = ruby(<<~RUBY)
      broker.elector('k', 'a') { Thread.exit }.start
      sleep
    RUBY
    program.line(/election "k": its thread was killed/)
  end

  def test_exit_in_the_block_runs_the_cleanup_of_the_program_once
    program = ruby(<<~RUBY)
      elector = broker.elector('k', 'a') { exit 3 }
      at_exit { elector.stop || warn("holders: \#{broker.status('k').holders}") }
      elector.start
      sleep
    RUBY
    program.line(/holders: 0/)
    assert_equal 3, program.status.exitstatus
  end

  def test_an_ensure_clause_that_raises_at_exit_starts_no_further_term
    program = ruby(<<~RUBY)
      started = Queue.new
      broker.elector('k', 'a') do
        exit!(1) if started.closed?
        started.close
        sleep
      ensure
        raise 'cleanup failed'
      end.start
      started.pop
    RUBY
    assert_predicate program.status, :success?, program.lines.join
  end

  def test_an_ensure_clause_that_hangs_at_exit_gets_a_stop_request_and_then_a_loss
    # On a busy machine, either of the elector's threads can start late.
    programs = [[0, 0], [1, 0], [0, 1]].map { |delays| ruby(<<~RUBY) }
      delays = #{delays}
      Thread.define_singleton_method(:new) { |&block| start(delays.shift) { |delay| sleep(delay) && block.call } }
      started = Queue.new
      broker.elector('k', 'a') do |ticket|
        started.close
        sleep
      ensure
        ticket.wait_for_stop
        warn "lost: \#{ticket.loss_only.lost}"
      end.start
      started.pop
    RUBY
    programs.each { |program| program.line(/lost: true/) }
  end

  # Minitest 6 has no `stub`.
  def without_free_threads
    original = Thread.method(:new).unbind
    Thread.singleton_class.remove_method(:new)
    Thread.define_singleton_method(:new) { raise ThreadError, "can't create Thread" }
    yield
  ensure
    Thread.singleton_class.remove_method(:new)
    Thread.define_singleton_method(:new, original)
  end

  def test_start_can_be_retried_after_a_shortage_of_threads
    terms = Queue.new
    elector = connect.elector('k', 'a') { |ticket| terms.push(ticket) && ticket.wait_for_stop }
    without_free_threads do
      assert_match(/cannot start a thread/, assert_raises(Ticketing::ClientCapacity) { elector.start }.message)
    end
    elector.running { Support.until('a term') { !terms.empty? } }
  end

  def test_waits_work_without_a_free_descriptor
    program = ruby(<<~RUBY)
      sleep 0.01 until broker.connections.all?(&:leads)
      Process.setrlimit(:NOFILE, 3)
      broker.hold('k') { |ticket| ticket.wait_for_stop(0.02) }
      terms = Queue.new
      broker.elector('k', 'a') { terms << :term }.running { terms.pop }
      broker.elector('k', 'a') {}.stop
      broker.close
    RUBY
    assert_predicate program.status, :success?, program.lines.join
    assert_match(/before start/, program.lines.join)
  end

  def test_a_warning_does_not_raise_sigpipe
    program = ruby(<<~RUBY)
      trap('PIPE', 'SYSTEM_DEFAULT')
      reader, writer = IO.pipe
      reader.close
      $stderr.reopen(writer)
      20.times { broker.elector('k', 'a') {}.stop }
    RUBY
    assert_predicate program.status, :success?
  end

  private

  def ruby(source)
    prelude = "require 'ticketing'; broker = Ticketing::Broker.new(ARGV[0], drain_timeout: 0.2)"
    child(RbConfig.ruby, '-e', "#{prelude}\n#{source}", start_server)
  end
end
