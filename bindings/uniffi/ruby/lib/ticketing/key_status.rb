# frozen_string_literal: true

module Ticketing
  # The winner of an election: the value that it passed to Broker#campaign, and its fencing token.
  Leader = Struct.new(:value, :token, keyword_init: true)

  # The state of a key at one instant during a query: its Leader or nil, and the number of holders and waiters.
  KeyStatus = Struct.new(:leader, :holders, :waiters, keyword_init: true) do
    def self.from_native(status) # :nodoc:
      leader = status.leader&.then { Leader.new(value: _1.value.freeze, token: _1.token).freeze }
      new(leader:, holders: status.holders, waiters: status.waiters).freeze
    end
  end
end
