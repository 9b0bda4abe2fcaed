# frozen_string_literal: true

require_relative 'support'

# A cluster of three real nodes.
class ClusterTest < Minitest::Test
  include Support

  def test_failover_preserves_locks_and_token_order
    nodes = start_cluster
    assert_equal 3, nodes.size
    brokers = Array.new(2) { connect(*nodes.map(&:first)) }
    brokers.each { |broker| broker.wait_ready(60) }

    # This lock must stay held across the failover.
    held = acquire_with_retry(brokers[0], 'held', 250)
    counter = 0
    highest = held.token
    killed = false
    threads = Array.new(4) do |index|
      Thread.new do
        40.times do |round|
          ticket = acquire_with_retry(brokers[index % 2], 'counter', 30)
          seen = counter
          sleep(0.001) if (round % 8).zero?
          counter = seen + 1
          assert_operator ticket.token, :>, highest
          highest = ticket.token
          begin
            ticket.release
          rescue Ticketing::ReleaseUnconfirmed, Ticketing::NotHeld
            # The response was lost in the failover, and the retry found the lock released.
            raise unless killed
          end
          next if counter < 60 || killed

          killed = true
          Process.kill('KILL', leader(brokers[0], nodes))
        end
      end
    end
    threads.each(&:join)
    assert killed
    assert_equal 160, counter

    assert_operator held.remaining, :>, 0, 'the test itself was too slow'
    assert_raises(Ticketing::Timeout) { brokers[1].try_acquire('held') }
    held.release
    acquire_with_retry(brokers[1], 'held', 30).release
    leading = Support.until('a leader') { brokers[0].connections.find { |seen| seen.open && seen.leads } }
    assert_equal held.domain, leading.domain
  end

  private

  # Returns the leader's PID.
  def leader(broker, nodes)
    connection = Support.until('a leader') { broker.connections.find(&:leads) }
    nodes.to_h.fetch(connection.address)
  end

  # Retries until the lock is acquired, verifying any indeterminate acquire first.
  def acquire_with_retry(broker, key, lease)
    Support.until("a grant of #{key}") do
      broker.acquire(key, wait: 20, lease: lease)
    rescue Ticketing::Indeterminate => e
      e.verify(20)
    rescue Ticketing::Busy, Ticketing::NotConnected, Ticketing::Timeout
      sleep 0.05
      nil
    end
  end
end
