require 'ticketing'
require_relative 'work'

# `work` finishes gracefully after `ticket.should_stop?`, and immediately after `ticket.loss_only.lost?`.
def repeat(broker, key, limit, shutdown)
  until shutdown.cancelled?
    begin
      broker.hold(key, limit:, lease: 10, cancellation: shutdown) { |ticket| work(ticket) }
    rescue Ticketing::Cancelled, Ticketing::Closed
      break
    rescue StandardError => e
      report(e)
      sleep 0.2
    end
  end
end

terminated = Queue.new
trap('TERM') { terminated.close }

broker = Ticketing.from_env(drain_timeout: 25)
run_test_calls(broker) # test hook; omit it in your service
broker.elector('scheduler', ENV.fetch('SERVICE_NAME'), lease: 10) { |ticket| work(ticket) }.start
shutdown = Ticketing::Cancellation.new
{ 'stock' => 1, 'exports' => 3 }.each { |key, limit| Thread.new { repeat(broker, key, limit, shutdown) } }

terminated.pop
shutdown.cancel
# Stops the elector, and renews the locks until the work has finished. After 25 s, the process exits anyway.
broker.close
