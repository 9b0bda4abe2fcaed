# frozen_string_literal: true

module Ticketing
  # A queue position and the queue length. Position 1 is the head; 0 means not queued.
  Place = Struct.new(:place, :waiters, keyword_init: true)

  # A pending acquire, returned by Broker#begin_acquire. Any thread may cancel it or query its queue position
  # while another waits for the ticket.
  class Acquire < Acquiring
    # Blocks until the acquire completes and returns its Ticket, which can be taken only once. Interrupting
    # this call does not leave the queue; use #cancel for that.
    #
    # Raises Timeout, Busy, NotConnected or another Error if the lock was not acquired, Cancelled after
    # #cancel, and Indeterminate if the request was sent but no response arrived.
    def ticket
      wait_and_take
    end

    # Queries the server for the current queue position and returns a Place.
    def place
      query_place { @native.begin_place }
    end

    # Changes the limit (2 to 65535) of a waiting shared acquire, which keeps its queue position, and returns a
    # Place. An increase takes effect once the holders with a lower limit have left. Has no effect on a grant.
    #
    # Raises InvalidInput for an invalid limit or an exclusive acquire.
    def set_limit(limit)
      query_place { @native.begin_set_limit(Native.integer('limit', limit)) }
    end

    private

    def query_place(&)
      position = Native.request(&).place
      Place.new(place: position.place, waiters: position.waiters).freeze
    end
  end
end
