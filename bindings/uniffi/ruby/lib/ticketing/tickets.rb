# frozen_string_literal: true

module Ticketing
  # A set of held locks, from Broker#hold or Broker#acquire_all. Used like a Ticket, and released together.
  #
  # Each lock has its own fencing token. Data protected by two locks should store both tokens and accept a
  # write only if neither stored token is greater.
  class Tickets < Holding
    # A hash from key to fencing token, in acquisition order (byte order of the keys).
    attr_reader :tokens

    def initialize(native, first, tokens) # :nodoc:
      super(native, first)
      @tokens = tokens
    end

    # Converts the tickets to one Grant per lock, in the order of #tokens, for Broker#adopt or Broker#release.
    # Until then, each lock stays held for the rest of its lease.
    #
    # Auto-renewal ends, and a lease is at most 250 s, so a detached lock cannot serve as a reservation.
    def detach
      detach_all
    end

    def inspect
      "#<#{self.class} tokens=#{@tokens} remaining=#{remaining.round(3)}>"
    end
  end
end
