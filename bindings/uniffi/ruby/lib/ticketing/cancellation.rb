# frozen_string_literal: true

module Ticketing
  # Stops the calls that receive it as +cancellation+, without interrupting their threads. A waiting or later call
  # raises Cancelled. A running block keeps its lock, and Ticket#should_stop? becomes true.
  #
  # It has no mutex, so that a signal handler can use it. The operations of an identity Hash are atomic.
  class Cancellation
    include ProcessLocal

    def initialize
      @cancelled = false
      @listeners = {}.compare_by_identity
    end

    # Cancels the calls, without blocking. Idempotent.
    def cancel
      @cancelled = true
      # Other threads cannot add keys to a Hash during its iteration. Inherited calls belong to the parent process.
      @listeners.to_a.each { |listener, pid| listener.call if pid == Process.pid }
      nil
    end

    # Whether #cancel was called.
    def cancelled?
      @cancelled
    end

    def subscribe(listener) # :nodoc:
      @listeners[listener] = Process.pid
      listener.call if @cancelled
    end

    def unsubscribe(listener) # :nodoc:
      @listeners.delete(listener)
    end

    def check # :nodoc:
      raise Cancelled, 'the call was cancelled' if @cancelled
    end
  end
end
