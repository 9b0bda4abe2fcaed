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
        # An interrupt can also abort an `ensure` clause, and Ruby cannot defer a `trap` handler. So this clause repeats
        # what the inner one may have missed, and is itself repeated if it is interrupted.
        begin
          is_clean = has_ended || clean_up(acquire, ticket, delivered, block)
        ensure
          clean_up(acquire, ticket, delivered, block) unless is_clean
          cancellation.unsubscribe(listener) if listener
        end
      end

      private

      def validate(cancellation)
        return if cancellation.nil?
        return cancellation.check if cancellation.is_a?(Cancellation)

        raise TypeError, "cancellation must be a Ticketing::Cancellation, not #{cancellation.class}"
      end

      # Ends whatever an interrupted call has left. Idempotent, and returns true.
      def clean_up(acquire, ticket, delivered, block)
        if ticket.nil?
          # The renewal starts when the grant is claimed, which is before Ruby has assigned the ticket.
          acquire&.abandon
        elsif !delivered
          ticket.abandon
        elsif block && !ticket.ended?
          ticket.request_stop
          ticket.discard
        end
        true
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
