# frozen_string_literal: true

module Ticketing
  # A file descriptor on which one thread or fiber waits for a native request. Waiters are reused.
  #
  # The pool has no mutex, so that a signal handler can call the client. Array#pop and #push are atomic.
  class Waiter
    # Further waiters are closed after use.
    MAX_IDLE = 16

    @idle = []

    # Yields an unused waiter.
    def self.use
      waiter = @idle.pop
      # An inherited descriptor is shared with the parent process.
      waiter = @idle.pop while waiter && waiter.pid != Process.pid
      yield waiter ||= new
    ensure
      @idle.size < MAX_IDLE ? @idle.push(waiter) : waiter.close if waiter
    end

    attr_reader :pid

    def initialize
      @pid = Process.pid
      @native = TicketingUniffi::Waiter.new
      @io = IO.for_fd(@native.descriptor, autoclose: false)
    end

    # Blocks until the request completes or +timeout+ seconds have elapsed.
    def wait(pending, timeout = nil)
      deadline = timeout && (Process.clock_gettime(Process::CLOCK_MONOTONIC) + timeout)
      until @native.poll(pending)
        left = deadline && (deadline - Process.clock_gettime(Process::CLOCK_MONOTONIC))
        break if left&.negative?

        @io.wait_readable(left)
      end
    end

    def close
      @native.close
    end
  end

  private_constant :Waiter
end
