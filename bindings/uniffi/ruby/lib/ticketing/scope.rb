# frozen_string_literal: true

module Ticketing
  # Runs a block under a lock, and cleans up however the wait or the block is interrupted.
  module Scope # :nodoc: all
    class << self
      # Starts an acquire by yielding, then runs +block+ with the ticket. Without +block+, returns the ticket.
      #
      # +abandon+ is for a ticket that a release would not undo if the caller never receives it: an adopted one, or
      # one with a minimum hold. An unscoped hold uses it too, because it does not block.
      # +preset+ is for Broker#hold, whose exit fails only after a loss.
      def hold(block, keep: nil, cancellation: nil, raise_on_release_error: false, abandon: false, preset: false)
        validate(keep, cancellation)
        acquire = ticket = nil
        Native.uninterruptible { acquire = yield }
        cancellation&.subscribe(listener = -> { ticket ? ticket.request_stop : acquire.cancel })
        acquire.join
        Native.uninterruptible { ticket = acquire.take }
        cancellation&.check
        if block
          ticket.start_block(preset) { cancellation&.check }
        elsif preset
          ticket.start_unscoped { cancellation&.check }
        end
        ticket.keep(keep) if keep
        delivered = true
        block ? block.call(ticket) : ticket
      rescue Exception => e # rubocop:disable Lint/RescueException
        delivered = false unless block
        raise
      ensure
        cancellation.unsubscribe(listener) if listener
        if ticket.nil?
          # Has an effect only if the wait was interrupted.
          acquire&.cancel
        elsif abandon && !delivered
          ticket.abandon
        elsif block || !delivered
          # An exception would replace Thread#kill, and the thread could rescue it.
          end_block(ticket, raise_on_release_error || (preset && Thread.current.status != 'aborting'), e)
        end
      end

      private

      def validate(keep, cancellation)
        keep = Native.seconds('keep', keep)
        unless keep.nil? || (0...Float::INFINITY).cover?(keep)
          # Ticket#keep validates this too, but only after the lock has been acquired.
          raise InvalidInput, "invalid keep #{keep}: expected a finite, non-negative number of seconds"
        end
        return if cancellation.nil?
        return cancellation.check if cancellation.is_a?(Cancellation)

        raise TypeError, "cancellation must be a Ticketing::Cancellation, not #{cancellation.class}"
      end

      def end_block(ticket, raises, failure)
        # Threads that the block started may still be working.
        ticket.request_stop if failure || Thread.current.status == 'aborting'
        ticket.end_block
      rescue Error => e
        raise if raises && !failure
        return if e.is_a?(Forked)

        outcome = failure ? 'raised an exception' : 'completed'
        warn "ticketing: release failed after the block #{outcome}: #{e.message}"
      ensure
        # Has an effect only if the release was interrupted before it started.
        ticket.discard
      end
    end
  end

  private_constant :Scope
end
