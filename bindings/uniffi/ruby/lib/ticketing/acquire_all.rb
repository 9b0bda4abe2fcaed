# frozen_string_literal: true

module Ticketing
  # A pending multi-lock acquire, returned by Broker#begin_acquire_all. Any thread may cancel it while another
  # waits for the tickets.
  class AcquireAll < Acquiring
    # Blocks until the acquire completes and returns its Tickets, which can be taken only once. Interrupting
    # this call does not leave the queue; use #cancel for that.
    #
    # Raises the same errors as Acquire#ticket, in which case none of the locks is held. After Indeterminate,
    # the client resolves the outcome in the background and releases the lock if it was granted.
    def tickets
      wait_and_take
    end
  end
end
