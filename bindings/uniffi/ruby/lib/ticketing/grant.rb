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
      fields = members.to_h { |name| [name, grant.public_send(name).freeze] }
      grant.share&.then { fields.update(generation: _1.generation, slot: _1.slot, limit: _1.limit) }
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
      to_h.fetch(:generation, token)
    end

    # See Ticket#slot.
    def slot
      to_h.fetch(:slot, 0)
    end

    # See Ticket#limit.
    def limit
      to_h.fetch(:limit, 1)
    end

    # Includes the +generation+, +slot+ and +limit+ of a shared lock.
    def to_h(&)
      each_pair.to_h.merge(@share || {}).to_h(&)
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
