# frozen_string_literal: true

module Ticketing
  # The auto-renewal status of a lock, returned by Ticket#keep. It does not own the lock, so keep a reference
  # to the ticket too.
  #
  # A lock is lost when another client may soon hold it: renewal failed and the lease is about to expire, the
  # requested or server-side hold limit was reached, or the client was closed. The loss is reported before the
  # lease expires, by a fifth of its duration or at most 2 s, so that the protected work can stop.
  class Kept
    include ProcessLocal

    def initialize(native) # :nodoc:
      @native = native
    end

    # Blocks until auto-renewal stops. Returns true if the lock is lost, false if it was released normally.
    def lost
      Native.request { @native.begin_lost }.lost
    end

    # Whether the lock is lost. Does not block. Always true in a forked child.
    def lost?
      Native.call { @native.is_lost }
    end
  end
end
