# frozen_string_literal: true

module Ticketing
  # Campaigns on its own thread, and runs a block there during each term as the leader. Returned by Broker#elector.
  # A running elector needs no reference. In a forked child, it is stopped.
  #
  # +exit+ in the block ends the term and the process. If the process exits during a term and the block's +ensure+
  # clause takes over a second, the elector closes its client, so that renewal ends after the +drain_timeout+.
  class Elector
    include ProcessLocal

    # Seconds that a term gets to finish at process exit before its client is closed. Other threads may still need
    # the client in their +ensure+ clauses.
    EXIT_GRACE = 1

    # The threads of one term. A thread inherits the group of the thread that starts it.
    class Term < ThreadGroup # :nodoc: all
      # +outer+ is the group in which the elector was started, which may be a term of another elector.
      def initialize(outer)
        super()
        @outer = outer
      end

      def within?(term)
        equal?(term) || (@outer.is_a?(Term) && @outer.within?(term))
      end
    end
    private_constant :EXIT_GRACE, :Term

    def initialize(broker, native, name, block) # :nodoc:
      @broker = broker
      @native = native
      @name = name
      @block = block
      @thread = @term = @outer_group = nil
    end

    # Starts to campaign, and returns the elector.
    #
    # Raises InvalidInput if it was already started or stopped. Raises ClientCapacity if the process cannot start a
    # thread; the call can then be retried.
    def start
      # A #stop during the first term must find the thread.
      started = Queue.new
      # A thread that is killed before it has run skips its +ensure+ clause, so no term starts before its supervisor.
      supervised = Queue.new
      thread = Thread.new { campaign if started.pop && supervised.pop }
      Thread.new { supervise(thread, supervised) }
      Native.uninterruptible do
        Native.call { @native.start }
        started << (@thread = thread)
      end
      self
    rescue ThreadError => e
      raise ClientCapacity.new("cannot start a thread for election #{@name.inspect}: #{e.message}", key: @name)
    ensure
      started&.close
    end

    # Makes Ticket#should_stop? true, waits for the block while the lease is renewed, and resigns. A standby stops
    # immediately. It does not wait within the block, or in a thread that the current term started. A second call,
    # or one before #start, prints a warning. To end only the term, use Ticket#step_down.
    #
    # Raises Timeout after +timeout+ seconds (default: no limit). The lease then stays renewed until the block exits.
    def stop(timeout = nil)
      timeout = Native.timeout(timeout)
      @native.stop
      join(timeout)
    end

    # Starts the elector, yields it, and stops it when the block exits.
    def running
      # If #start rejects an elector that is already running, this call must not stop it.
      is_unstarted = @thread.nil?
      begin
        start
        yield self
      ensure
        (@native.is_stopped ? join(nil) : stop) if is_unstarted && @thread
      end
    ensure
      # An interrupt can abort the inner clause.
      @native.stop if is_unstarted && @thread && !@native.is_stopped
    end

    # The fencing token of the current term, or nil unless this candidate is the leader.
    def token
      @native.token
    end

    # Whether this candidate is the leader. The result can be outdated, so fence writes with the token.
    def leader?
      !token.nil?
    end

    private

    def join(timeout)
      return if @thread.nil? || @thread == Thread.current || within_term? || @thread.join(timeout)

      message = "election #{@name.inspect} did not stop within #{timeout} s; the lease is renewed until its block exits"
      raise Timeout.new(message, key: @name)
    end

    def within_term?
      group = Thread.current.group
      group.is_a?(Term) && group.within?(@term)
    end

    def campaign
      @outer_group = Thread.current.group
      # An +ensure+ clause that raises turns a kill into an exception, which must not start another term.
      run_term until @native.is_stopped || killed?
    rescue SystemExit => e
      # Ruby would do the same, but would also raise it in every thread that joins this one.
      Thread.main.raise(e)
    ensure
      report('its thread was killed; the elector has stopped') if killed? && Thread.main.alive?
    end

    def killed?
      Thread.current.status == 'aborting'
    end

    # At exit, Ruby kills all threads and waits for their +ensure+ clauses without a limit, while the lease is
    # renewed. An +at_exit+ hook would be too early: Sinatra and Minitest run the whole program in theirs.
    def supervise(thread, supervised)
      supervised << true
      thread.join
    ensure
      if !Thread.main.alive? && thread == @thread
        @native.stop unless @native.is_stopped
        @broker.close unless thread.join(EXIT_GRACE)
      end
    end

    def run_term
      Scope.hold(method(:lead)) { Acquiring.new(@native.begin_next) }
    rescue SystemExit
      raise
    rescue Error => e
      # The native library logs a failed campaign, and backs off before the next.
      report("the leadership was lost during the term: #{e.message}") if e.loss_reason
    rescue Exception => e # rubocop:disable Lint/RescueException
      report('the campaign was interrupted', e)
    end

    def lead(ticket)
      join_new_group
      @block.call(ticket)
    rescue SystemExit
      raise
    rescue Exception => e # rubocop:disable Lint/RescueException
      failure = e
    ensure
      # Threads that the block started may still be working.
      ticket.request_stop
      report('the block raised; resigning', failure) if failure
    end

    def join_new_group
      @term = Term.new(@outer_group).add(Thread.current)
    rescue ThreadError
      # The program has enclosed or frozen the current group.
    end

    def report(event, error = nil)
      warn ["ticketing: election #{@name.inspect}", event, *error&.full_message(highlight: false)].join(': ')
    rescue StandardError
      # An unusable $stderr must not end the elector.
    end
  end
end
