# frozen_string_literal: true

module Ticketing
  # Base class of Acquire and AcquireAll. Any thread may cancel while another waits.
  class Acquiring
    include ProcessLocal

    def initialize(native) # :nodoc:
      @native = native
    end

    def join # :nodoc:
      Native.request { @native.begin_join }
    end

    # Leaves the queue and fails the acquire with Cancelled. An unclaimed or late grant is released. Does
    # nothing if the acquire has already failed or its ticket was taken.
    def cancel
      Native.call { @native.cancel }
      nil
    end

    private

    # Blocks until the acquire completes and takes its result.
    def wait_and_take
      held = nil
      join
      Native.uninterruptible { held = take }
    rescue Exception # rubocop:disable Lint/RescueException
      held&.give_back
      raise
    end
  end
end
