# frozen_string_literal: true

module Ticketing
  # Base class of Acquire and AcquireAll. Any thread may cancel while another waits.
  class Acquiring
    include ProcessLocal

    def initialize(native) # :nodoc:
      @native = native
    end

    def join # :nodoc:
      Native.join(@native)
    end

    def take # :nodoc:
      response = Native.response(@native, self)
      response.acquired? ? ticket_of(response) : raise(Cancelled, 'the elector was stopped')
    end

    def verify(timeout) # :nodoc:
      timeout = Native.seconds('timeout', timeout)
      response = Native.request(self) { @native.begin_verify(timeout) }
      ticket_of(response) if response.acquired?
    end

    # Leaves the queue and fails the acquire with Cancelled. An unclaimed or late grant is released. Does
    # nothing if the result was already taken.
    def cancel
      Native.call { @native.cancel }
      nil
    end

    private

    def ticket_of(response)
      (response.is_set ? Tickets : Ticket).new(response.tickets, response.grants)
    end

    # Blocks until the acquire completes and takes its result.
    def wait_and_take
      held = nil
      join
      Native.uninterruptible { held = take }
    rescue Exception # rubocop:disable Lint/RescueException
      held&.abandon
      raise
    end
  end
end
