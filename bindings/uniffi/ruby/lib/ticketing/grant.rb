# frozen_string_literal: true

module Ticketing
  # A held lock as plain data, never released automatically. Pass it to Broker#adopt, or its key and token to
  # Broker#release.
  Grant = Struct.new(:key, :token, :owner, :domain, :remaining, keyword_init: true) do
    # Parses the JSON form that all languages share, as text or as a Hash. Raises InvalidInput, which names the
    # invalid field.
    def self.from_json(json)
      text = Native.call { TicketingUniffi.grant_from_json(Native.grant_json(json)).to_json }
      from_fields(JSON.parse(text, freeze: true))
    end

    # Converts the parsed JSON form, which the core has written.
    def self.from_fields(json) # :nodoc:
      fields = { key: json['key'], token: json['token'].to_i, owner: json['owner'].to_i, domain: json['domain'],
                 remaining: json['remaining'].to_f }
      fields.update(generation: json['generation'].to_i, slot: json['slot'], limit: json['limit']) if json['limit']
      new(fields).freeze
    end

    # A shared lock also has +generation+, +slot+ and +limit+. They are not members, so an exclusive grant has
    # five values in +to_a+, +to_h+ and Marshal.
    def initialize(fields = {})
      share = fields.slice(:generation, :slot, :limit)
      super(fields.except(*share.keys))
      @share = share.freeze unless share.empty?
    end

    # See Ticket#generation.
    def generation
      @share&.dig(:generation) || token
    end

    # See Ticket#slot.
    def slot
      @share&.dig(:slot) || 0
    end

    # See Ticket#limit.
    def limit
      @share&.dig(:limit) || 1
    end

    # Includes the +generation+, +slot+ and +limit+ of a shared lock.
    def to_h(&)
      super(&nil).update(@share || {}).to_h(&)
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
