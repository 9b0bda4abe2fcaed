# frozen_string_literal: true

module Ticketing
  # Base class of Acquire and AcquireAll. Any thread may cancel while another waits.
  class Acquiring
    include ProcessLocal

    # +origin+ is the acquire that an Indeterminate error verifies.
    def initialize(native, origin = self) # :nodoc:
      @native = native
      @origin = origin
    end

    # Blocks until the acquire completes, and yields its ticket, if any. Interrupts other than a +trap+ handler are
    # deferred until the block has stored the ticket.
    def claim # :nodoc:
      response = nil
      while response.nil? || response.pending?
        Native.join(@native)
        Native.uninterruptible do
          response = Native.response(@native, @origin)
          yield ticket_of(response) if response.acquired?
        end
      end
      ActiveRecordSupport.clear_query_caches if response.acquired?
    end

    def verify(timeout) # :nodoc:
      timeout = Native.seconds('timeout', timeout)
      Scope.hold(nil) { Acquiring.new(Native.call { @native.begin_verify(timeout) }, self) }
    end

    # Leaves the queue and fails the acquire with Cancelled. An unclaimed or late grant is released. Does
    # nothing if the result was already taken.
    def cancel
      Native.call { @native.cancel }
      nil
    end

    # Like #cancel, but also releases auto-renewed locks that an interrupted #claim has taken.
    def abandon # :nodoc:
      Native.call { @native.abandon }
    end

    private

    def ticket_of(response)
      return Ticket.new(response.tickets, response.first) unless response.tokens

      Tickets.new(response.tickets, response.first, JSON.parse(response.tokens, freeze: true))
    end

    # Blocks until the acquire completes and takes its result.
    def wait_and_take
      held = nil
      claim { |ticket| held = ticket }
      delivered = held
    ensure
      held&.abandon unless delivered
    end
  end
end
