# frozen_string_literal: true

# Three callers that run the `hold` and `try_hold` calls which the store assigns.

require 'ticketing'
require_relative 'work'

def ask(line)
  with_store { |request| request[line] }
end

def call(broker, verb, id, key)
  block = ->(ticket) { ask("work #{id} #{ticket.token}") }
  result = verb == 'try' ? broker.try_hold(key, hold_at_least: 60, &block) : broker.hold(key, &block)
  result ? 'ok' : 'skipped'
rescue Ticketing::Error => e
  "#{e.kind} #{e.message.tr("\n", ' ')}"
end

Thread.abort_on_exception = true
broker = Ticketing.from_env
callers = Array.new(3) do
  Thread.new do
    loop do
      verb, id, key = ask("next #{ENV.fetch('SERVICE_NAME')}").split
      ask("outcome #{id} #{call(broker, verb, id, key)}")
    end
  end
end
callers.each(&:join)
