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
        20.times { broker.hold('k') { nil } }
        assert_raises(Ticketing::Timeout) { broker.try_acquire('parent') }
        assert_predicate held, :lost?
        broker.close
      end
    end
    20.times { broker.hold('k') { nil } }
    children.each { |pid| assert_succeeds(pid) }
    held.release
  end

  def test_child_adopts_a_grant
    broker = connect
    json = broker.acquire('k', lease: 200).detach.to_json
    assert_succeeds(in_child { broker.adopt(json, keep: 3600) { nil } })
    broker.try_acquire('k').release
    assert_raises(Ticketing::NotHeld) { broker.adopt(json) }
  end

  def test_every_form_of_a_grant_is_adopted
    broker = connect
    grant = broker.acquire('k', lease: 5).detach
    assert_equal({ 'key' => 'k', 'token' => grant.token.to_s }, grant.as_json.slice('key', 'token'))
    assert_equal grant.to_a.first(4), Ticketing::Grant.from_json(grant.to_json).to_a.first(4)
    %i[itself to_json as_json to_h].each do |form|
      ticket = broker.adopt(grant.public_send(form))
      assert_operator ticket.token, :>, grant.token
      assert_operator ticket.remaining, :>, 5
      assert_raises(Ticketing::NotHeld) { broker.adopt(grant) }
      grant = ticket.detach
    end
  end

  def test_array_of_grants_is_adopted_as_a_set
    broker = connect
    grants = broker.acquire_all(%w[a b]).detach
    [:itself, :to_json, -> { JSON.parse(_1.to_json) }, -> { _1.map(&:to_json) }].each do |form|
      grants = broker.adopt(form.to_proc.call(grants)).detach
      assert_equal %w[a b], grants.map(&:key)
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
