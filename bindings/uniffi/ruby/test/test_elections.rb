# frozen_string_literal: true

require_relative 'support'

# Leader election: the block, interruption, and the Enumerator of a watch.
class ElectionsTest < Minitest::Test
  include Support

  def test_campaign_returns_the_value_of_its_block_and_resigns
    broker = connect
    result = broker.campaign('k', 'é x'.encode('ISO-8859-1')) do |ticket|
      leader = Ticketing::Leader.new(value: 'é x', token: ticket.token)
      assert_equal leader, broker.leader('k')
      assert_equal({ leader:, holders: 1, waiters: 0 }, broker.status('k').to_h)
      refute_predicate ticket, :lost?
      :result
    end
    assert_equal :result, result
    assert_raises(ZeroDivisionError) { broker.campaign('k', 'a', wait: 0) { 1 / 0 } }
    assert_nil broker.leader('k')
  end

  def test_interrupted_candidate_leaves_the_queue
    broker = connect
    ticket = broker.campaign('k', 'a')
    candidate = Thread.new { broker.campaign('k', 'b') { flunk } }
    Support.until('the candidate to queue') { broker.status('k').waiters == 1 }
    candidate.kill.join
    Support.until('the candidate to leave') { broker.status('k').waiters.zero? }
    ticket.release
  end

  def test_watch_is_an_enumerator_until_the_client_closes
    broker = connect
    leaders = broker.watch('k')
    assert_nil leaders.next
    broker.campaign('k', 'a') { |ticket| assert_equal ticket.token, leaders.next.token }
    assert_nil leaders.next
    assert_equal [nil], leaders.first(1)
    broker.close
    assert_raises(Ticketing::Closed) { leaders.next }
  end
end
