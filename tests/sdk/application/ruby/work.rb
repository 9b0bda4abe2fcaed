# frozen_string_literal: true

# The application logic of the service, which the test harness observes and paces.

require 'socket'

# Yields a lambda that sends a line to the store and returns its reply.
def with_store
  TCPSocket.open(*ENV.fetch('STORE_ADDRESS').split(':')) do |socket|
    yield ->(line) { socket.write("#{line}\n") && socket.readline(chomp: true) }
  end
end

def work(ticket)
  loss = ticket.loss_only
  with_store do |request|
    request["start #{ENV.fetch('SERVICE_NAME')} #{ticket.key} #{ticket.token} #{ticket.generation} #{ticket.slot}"]
    loop do
      break request["lost #{loss.reason}"] if loss.lost?

      case request[ticket.should_stop? ? 'step stopping' : 'step running']
      when 'done' then break
      when 'gc' then GC.start
      when 'cancel' then ticket.request_stop
      end
    end
    request['end']
  end
end

def report(error)
  kind = error.is_a?(Ticketing::Error) ? error.kind : 'other'
  with_store { |request| request["error #{ENV.fetch('SERVICE_NAME')} #{kind} #{error.message.tr("\n", ' ')}"] }
end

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

# If HOLDER is set, makes the calls that the store assigns, and never returns.
def run_test_calls(broker)
  return unless ENV.key?('HOLDER')

  Thread.abort_on_exception = true
  callers = Array.new(3) do
    Thread.new do
      loop do
        verb, id, key = ask("next #{ENV.fetch('SERVICE_NAME')}").split
        ask("outcome #{id} #{call(broker, verb, id, key)}")
      end
    end
  end
  callers.each(&:join)
end
