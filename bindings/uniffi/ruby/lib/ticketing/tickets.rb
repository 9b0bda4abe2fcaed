# frozen_string_literal: true

module Ticketing
  # A set of held locks, returned by Broker#acquire_all. Used like a Ticket, and released together.
  #
  # Each lock has its own fencing token. Data protected by two locks should store both tokens and accept a
  # write only if neither stored token is greater.
  class Tickets < Holding
    # A hash from key to fencing token, in acquisition order (byte order of the keys).
    attr_reader :tokens

    def initialize(native) # :nodoc:
      super
      @tokens = native.tokens.to_h { |lock| [lock.key.freeze, lock.token] }.freeze
    end

    # Converts the tickets to one Grant per lock, in the order of #tokens. Each lock stays held until
    # Broker#release is called or its lease expires.
    def detach
      grants = Native.call { @native.detach }
      @over = true
      grants.map { |grant| plain(grant) }
    end

    def inspect
      "#<#{self.class} tokens=#{@tokens} remaining=#{remaining.round(3)}>"
    end

    def self.describe(native) # :nodoc:
      names = native.tokens.map { |lock| lock.key.inspect }.join(', ')
      ["locks #{names} were", "broker.acquire_all([#{names}]) { … }"]
    end
    private_class_method :describe
  end
end
