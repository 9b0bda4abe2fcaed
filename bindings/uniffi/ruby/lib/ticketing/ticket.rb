# frozen_string_literal: true

module Ticketing
  # A held lock as plain data, never released automatically. Pass its key and token to Broker#release.
  Grant = Struct.new(:key, :token, :owner, :domain, :remaining, keyword_init: true)

  # A held lock.
  #
  # Release it with #release, which reports whether it was still held. A ticket that is garbage-collected
  # first is released with a warning, because the protected work may still be running.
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

    def initialize(native) # :nodoc:
      super
      @key = native.key.freeze
      @token = native.token
      @owner = native.owner
    end

    # Converts the ticket to a Grant. The lock stays held until Broker#release is called or its lease expires.
    def detach
      grant = Native.call { @native.detach }
      @over = true
      plain(grant)
    end

    def inspect
      "#<#{self.class} key=#{@key.inspect} token=#{@token} owner=#{@owner} remaining=#{remaining.round(3)}>"
    end

    def self.describe(native) # :nodoc:
      name = native.key.inspect
      ["lock #{name} was", "broker.acquire(#{name}) { … }"]
    end
    private_class_method :describe
  end
end
