# frozen_string_literal: true

require_relative 'support'

# Clients in forked children, and grants that move between clients.
class ProcessesTest < Minitest::Test
  include Support

  def test_client_works_in_forked_children
    broker = connect
    held = broker.acquire('parent', lease: 200)
    children = Array.new(3) do
      in_child do
        20.times { broker.acquire('k', raise_on_release_error: true) { nil } }
        assert_raises(Ticketing::Timeout) { broker.try_acquire('parent') }
        assert_predicate held, :lost?
        broker.close
      end
    end
    20.times { broker.acquire('k', raise_on_release_error: true) { nil } }
    children.each { |pid| assert_succeeds(pid) }
    held.release
  end

  def test_child_adopts_a_grant
    broker = connect
    json = broker.acquire('k', lease: 200).detach.to_json
    assert_succeeds(in_child { broker.adopt(json, keep: 3600, raise_on_release_error: true) { nil } })
    broker.try_acquire('k').release
    assert_raises(Ticketing::NotHeld) { broker.adopt(json) }
  end

  def test_every_form_of_a_grant_is_adopted
    broker = connect
    grant = broker.acquire('k', lease: 5).detach
    assert_equal({ 'key' => 'k', 'token' => grant.token.to_s }, grant.as_json.slice('key', 'token'))
    assert_equal grant.to_a.first(4), Ticketing::Grant.from_json(grant.to_json).to_a.first(4)
    [grant, grant.to_json, grant.as_json, grant.to_h].each do |form|
      ticket = broker.adopt(form)
      assert_equal [grant.token, grant.owner], [ticket.token, ticket.owner]
      assert_operator ticket.remaining, :>, 5
      ticket.detach
    end
  end

  def test_array_of_grants_is_adopted_as_a_set
    broker = connect
    grants = broker.acquire_all(%w[a b]).detach
    [grants, grants.to_json, JSON.parse(grants.to_json), grants.map(&:to_json)].each do |form|
      assert_equal grants.map(&:token), broker.adopt(form).tap(&:detach).tokens.values
    end
    assert_kind_of Ticketing::Tickets, broker.adopt(grants.first(1), &:itself)
  end

  private

  # Runs the block in a forked child and returns its PID.
  def in_child
    fork do
      Timeout.timeout(Support::TIMEOUT_SECS) { yield }
      exit!(0)
    rescue Exception => e # rubocop:disable Lint/RescueException
      warn e.full_message
      exit!(1)
    end
  end

  def assert_succeeds(pid)
    assert_predicate Process.wait2(pid).last, :success?
  end
end
