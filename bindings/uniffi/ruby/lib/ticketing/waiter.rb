# frozen_string_literal: true

module Ticketing
  # A file descriptor on which one thread or fiber waits for a native request. Waiters are reused.
  #
  # The pool has no mutex, so that a signal handler can call the client. Array#pop and #push are atomic.
  class Waiter # :nodoc: all
    # Further waiters are closed after use.
    MAX_IDLE = 16

    # Seconds between the checks of a request while the process has no free descriptor.
    POLL_INTERVAL = 0.01

    @idle = []

    # Blocks until the request completes or +timeout+ seconds have elapsed. It polls during a shortage of
    # descriptors, which must not prevent a release or hide a loss.
    def self.wait(pending, timeout = nil)
      return if pending.is_complete

      deadline = timeout && (Process.clock_gettime(Process::CLOCK_MONOTONIC) + timeout)
      waiter = take
      until waiter ? waiter.poll(pending) : pending.is_complete
        left = deadline && (deadline - Process.clock_gettime(Process::CLOCK_MONOTONIC))
        break if left&.negative?

        waiter ? waiter.wait_readable(left) : sleep(POLL_INTERVAL)
        # This allocates less than a poll. The next poll of this waiter resets its descriptor.
        break if pending.is_complete

        waiter ||= take
      end
    ensure
      @idle.size < MAX_IDLE ? @idle.push(waiter) : waiter.close if waiter
    end

    # Returns an unused waiter, or nil if the process has no free descriptor.
    def self.take
      waiter = @idle.pop
      # An inherited descriptor is shared with the parent process.
      waiter = @idle.pop while waiter && waiter.pid != Process.pid
      waiter || new
    rescue TicketingUniffi::TicketError::ClientCapacity
      nil
    end
    private_class_method :take

    attr_reader :pid

    def initialize
      @pid = Process.pid
      @native = TicketingUniffi::Waiter.new
      @registration = TicketingUniffi::Registration.of_waiter(@native)
      @id = @registration.id
      @io = IO.for_fd(@native.descriptor, autoclose: false)
    end

    # Whether the request has completed. If not, the descriptor becomes readable when it does.
    def poll(pending)
      # A request on the direct path cannot be passed to a generated method.
      pending.is_a?(TicketingUniffi::Pending) ? @native.poll(pending) : pending.poll(@id)
    end

    def wait_readable(timeout)
      @io.wait_readable(timeout)
    end

    def close
      @native.close
    end
  end

  private_constant :Waiter
end
