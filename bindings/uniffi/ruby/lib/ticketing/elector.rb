# frozen_string_literal: true

module Ticketing
  # Campaigns on its own thread, and runs a block there during each term as the leader. Returned by Broker#elector.
  # A running elector needs no reference. In a forked child, it is stopped.
  class Elector
    include ProcessLocal

    def initialize(native, name, block) # :nodoc:
      @native = native
      @name = name
      @block = block
      @thread = nil
    end

    # Starts to campaign, and returns the elector. Raises InvalidInput if it was already started or stopped.
    def start
      Native.call { @native.start }
      started = Queue.new
      @thread = Thread.new do
        # A #stop during the first term must find the thread.
        started.pop
        run_term until @native.is_stopped
      end
      self
    ensure
      started&.close
    end

    # Makes Ticket#should_stop? true, waits for the block while the lease is renewed, and resigns. A standby stops
    # immediately. Within the block, it does not wait. A second call, or one before #start, prints a warning.
    #
    # Raises Timeout after +timeout+ seconds (default: no limit). The lease then stays renewed until the block exits.
    def stop(timeout = nil)
      timeout = Native.timeout(timeout)
      @native.stop
      join(timeout)
    end

    # Starts the elector, yields it, and stops it when the block exits.
    def running
      start
      begin
        yield self
      ensure
        @native.is_stopped ? join(nil) : stop
      end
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
      return if @thread.nil? || @thread == Thread.current || @thread.join(timeout)

      message = "election #{@name.inspect} did not stop within #{timeout} s; the lease is renewed until its block exits"
      raise Timeout.new(message, key: @name)
    end

    def run_term
      Scope.hold(method(:lead)) { Acquiring.new(@native.begin_next) }
    rescue Error
      # The native library logs a failed campaign, and backs off before the next.
    end

    def lead(ticket)
      @block.call(ticket)
    rescue Exception => e # rubocop:disable Lint/RescueException
      warn "ticketing: election #{@name.inspect}: the block raised; resigning: #{e.full_message(highlight: false)}"
    end
  end
end
