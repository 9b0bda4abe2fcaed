# frozen_string_literal: true

module Ticketing
  # Runs a block under a lock, and cleans up however the wait or the block is interrupted.
  module Scope # :nodoc: all
    class << self
      # Starts an acquire by yielding, then runs +block+ with the ticket. Without +block+, returns the ticket. Returns
      # nil if the request has succeeded without a grant.
      #
      # +prepare+ receives the ticket before any other code. If it raises, the lock is released.
      def hold(block, cancellation: nil, prepare: nil)
        validate(cancellation)
        acquire = ticket = nil
        Native.uninterruptible { acquire = yield }
        cancellation&.subscribe(listener = -> { ticket ? ticket.request_stop : acquire.cancel })
        acquire.claim { |claimed| ticket = claimed }
        return if ticket.nil?

        cancellation&.check
        ticket.start_block if block
        prepare&.call(ticket)
        delivered = true
        return ticket unless block

        begin
          block.call(ticket)
        rescue Exception => e # rubocop:disable Lint/RescueException
          raise
        ensure
          cancellation&.unsubscribe(listener)
          # An exception would replace Thread#kill, and the thread could rescue it.
          end_block(ticket, !e.nil? || Thread.current.status == 'aborting')
          has_ended = true
        end
      rescue Exception # rubocop:disable Lint/RescueException
        delivered = false unless block
        raise
      ensure
        # An interrupt can also abort an `ensure` clause, so this one repeats what the inner one may have missed.
        begin
          cancellation.unsubscribe(listener) if listener
        ensure
          if ticket.nil?
            # Has an effect only if the wait was interrupted.
            acquire&.cancel
          elsif !delivered
            ticket.abandon
          elsif block && !has_ended
            ticket.discard
          end
        end
      end

      private

      def validate(cancellation)
        return if cancellation.nil?
        return cancellation.check if cancellation.is_a?(Cancellation)

        raise TypeError, "cancellation must be a Ticketing::Cancellation, not #{cancellation.class}"
      end

      def end_block(ticket, has_failed)
        ticket.end_block(has_failed)
      rescue Error
        # The block's own exception takes precedence, and the core has logged the loss.
        raise unless has_failed
      end
    end
  end

  private_constant :Scope
end
