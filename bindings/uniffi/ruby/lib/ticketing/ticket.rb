# frozen_string_literal: true

module Ticketing
  # A held lock.
  #
  # Release it with #release, which reports whether it was still held. Garbage collection never releases it, because
  # the protected work may still be running. It prints a warning: a hold then stays renewed, and any other lease expires.
  #
  # A ticket alone does not protect a database: a process can be paused past the expiry of its lease. Store
  # the token with the protected data and, in the same transaction, reject writes with a lower token.
  class Ticket < Holding
    # The lock's key.
    attr_reader :key
    # The fencing token, greater than that of every earlier grant of any key in the domain.
    attr_reader :token
    # The acquire's owner ID, as sent to the server.
    attr_reader :owner

    def initialize(native, grant) # :nodoc:
      super
      @key = grant.key.freeze
      @token = grant.token
      @owner = grant.owner
      @share = grant.share
    end

    # The value that fences a shared lock against exclusive holders: the token of the grant that started the
    # current uninterrupted run of shares. For an exclusive lock, it is the token.
    def generation
      @share&.generation || @token
    end

    # A number below #limit that no concurrent holder has. 0 for an exclusive lock.
    def slot
      @share&.slot || 0
    end

    # The maximum number of holders that the acquire tolerated: 1 for an exclusive lock, 65535 with +shared+.
    def limit
      @share&.limit || 1
    end

    # Converts the ticket to a Grant, for Broker#adopt or Broker#release. Until then, the lock stays held for the
    # rest of its lease.
    #
    # Auto-renewal ends, and a lease is at most 250 s, so a detached lock cannot serve as a reservation.
    def detach
      detach_all.first
    end

    def inspect
      "#<#{self.class} key=#{@key.inspect} token=#{@token} owner=#{@owner} remaining=#{remaining.round(3)}>"
    end
  end
end
