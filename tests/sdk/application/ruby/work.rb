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
