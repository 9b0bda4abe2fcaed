# frozen_string_literal: true

module Ticketing
  # A held lock as plain data, never released automatically. Pass it to Broker#adopt, or its key and token to
  # Broker#release.
  Grant = Struct.new(:key, :token, :owner, :domain, :remaining, keyword_init: true) do
    # Parses the JSON form that all languages share, as text or as a Hash. Raises InvalidInput, which names the
    # invalid field.
    def self.from_json(json)
      from_native(Native.call { TicketingUniffi.grant_from_json(Native.grant_json(json)) })
    end

    def self.from_native(grant) # :nodoc:
      new(**members.to_h { |name| [name, grant.public_send(name).freeze] }).freeze
    end

    # Returns the JSON form that all languages share. +token+ and +owner+ are decimal strings.
    def to_json(*)
      Native.call { TicketingUniffi.grant_from_json(Native.grant_json(to_h)).to_json }
    end

    # Returns #to_json as a Hash, for ActiveSupport and job queues.
    def as_json(*)
      JSON.parse(to_json)
    end
  end
end
