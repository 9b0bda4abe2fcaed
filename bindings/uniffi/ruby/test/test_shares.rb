# frozen_string_literal: true

require_relative 'support'

# The Ruby forms of a share.
class SharesTest < Minitest::Test
  include Support

  def share_of(lock)
    [lock.generation, lock.slot, lock.limit]
  end

  def test_every_single_key_form_accepts_shared_and_limit
    broker = connect
    broker.hold('k', shared: true) do |first|
      assert_equal [first.token, 0, 65_535], share_of(first)
      assert_equal [first.token, 1, 3], broker.hold('k', limit: 3) { share_of(_1) }
      assert_equal [first.token, 1, 2], broker.try_hold('k', limit: 2) { share_of(_1) }
      assert_equal [first.token, 1, 65_535], broker.try_hold('k', shared: true) { share_of(_1) }
    end
  end

  def test_share_survives_every_form_of_a_grant
    broker = connect
    expected = [broker.acquire('k', limit: 300).detach.token, 1, 300]
    ticket = broker.acquire('k', limit: 300)
    forms = [:itself, :dup, :to_h, :to_json, :as_json, -> { Marshal.load(Marshal.dump(_1)) },
             -> { Ticketing::Grant.new(**_1.to_h) }, -> { Ticketing::Grant.from_json(_1.to_json) }]
    forms.each do |form|
      grant = ticket.detach
      assert_equal expected, share_of(grant)
      ticket = broker.adopt(form.to_proc.call(grant))
      assert_equal expected, share_of(ticket)
    end
    ticket.release
  end

  def test_exclusive_grant_has_five_members
    ticket = connect.acquire('k')
    grant = ticket.detach
    [ticket, grant].each { assert_equal [ticket.token, 0, 1], share_of(_1) }
    names = %i[key token owner domain remaining]
    assert_equal [names] * 3, [grant.members, grant.to_h.keys, grant.as_json.keys.map(&:to_sym)]
    assert_equal names.map(&:to_s), grant.to_h { |name, value| [name.to_s, value] }.keys
    assert_equal [grant] * 2, [Ticketing::Grant.new(**grant.to_h), Ticketing::Grant.new(grant.to_h)]
    assert_raises(ArgumentError) { Ticketing::Grant.new(misspelt: 1) }
  end
end
