# frozen_string_literal: true

module Ticketing
  # Keeps the tickets of running blocks from being garbage-collected.
  #
  # A suspended fiber can become unreachable while the threads and timers that its block started still run.
  module RunningBlocks # :nodoc: all
    MIN_SWEEP_SIZE = 1024

    # Each operation on it is atomic under the GVL. A mutex could not be used in a signal handler.
    @tickets = {}.compare_by_identity
    @sweep_size = MIN_SWEEP_SIZE

    class << self
      def add(ticket)
        @tickets[ticket] = true
        sweep if @tickets.size > @sweep_size
      end

      def delete(ticket)
        @tickets.delete(ticket)
      end

      private

      # A collected fiber runs no +ensure+, so its ticket is removed once the lease has expired.
      def sweep
        @tickets.keys.select { |ticket| ticket.ended? || ticket.remaining.zero? }.each { |ticket| delete(ticket) }
        @sweep_size = [2 * @tickets.size, MIN_SWEEP_SIZE].max
      end
    end
  end

  private_constant :RunningBlocks
end
