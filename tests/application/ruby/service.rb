require 'ticketing'
require_relative 'work'

# `work` finishes gracefully after `ticket.should_stop?`, and immediately after `ticket.loss_only.lost?`.
def repeat(broker, key, limit, shutdown)
  until shutdown.cancelled?
    begin
      broker.acquire(key, limit:, lease: 10, keep: 3600, wait: 60, resolve: true, cancellation: shutdown) do |ticket|
        work(ticket)
      end
    rescue Ticketing::Cancelled
      break
    rescue StandardError => e
      report(e)
      sleep 0.2
    end
  end
end

terminated = Queue.new
trap('TERM') { terminated.close }

secret_file = ENV.fetch('TICKETING_CLIENT_SECRET_FILE')
Ticketing::Broker.open(ENV.fetch('TICKETING_SERVERS'), secret_file:) do |broker|
  elector = broker.elector('scheduler', ENV.fetch('SERVICE_NAME'), lease: 10) { |ticket| work(ticket) }.start
  shutdown = Ticketing::Cancellation.new
  loops = { 'stock' => 1, 'exports' => 3 }.map { |key, limit| Thread.new { repeat(broker, key, limit, shutdown) } }

  terminated.pop
  # The locks stay renewed until the work has finished. The client closes last: it waits only 5 s.
  shutdown.cancel
  elector.stop
  loops.each(&:join)
end
