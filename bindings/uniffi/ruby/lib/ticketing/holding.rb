# frozen_string_literal: true

module Ticketing
  # Base class of Ticket and Tickets: renewal, auto-renewal and release.
  class Holding
    include ProcessLocal

    # The fencing domain, the scope in which tokens are comparable: 32 hexadecimal digits, or nil.
    attr_reader :domain
    # The Kept returned by #keep, or nil.
    attr_reader :kept

    def initialize(native) # :nodoc:
      @native = native
      @domain = native.domain.freeze
      @kept = nil
      @over = false
      ObjectSpace.define_finalizer(self, self.class.finalizer(native))
    end

    # Lower bound on the remaining lease, in seconds; the minimum across several locks. 0 once the lease has
    # expired or the ticket is released or detached.
    def remaining
      Native.call { @native.remaining }
    end

    # Extends the lease to +lease+ seconds from now (1 to 250), retrying for up to 5 s. The token stays the
    # same. A renewal never shortens the lease; #remaining reports the result.
    #
    # On failure, the previous expiry stands. Raises NotHeld if the lease has expired (another client may hold
    # the lock), NotConnected if no response arrived, Busy if the server will not extend the lease further or
    # cannot renew yet, and Unsupported if the server version does not support renewal.
    def renew(lease)
      lease = Native.seconds('lease', lease)
      Native.request { @native.begin_renew(lease) }
      nil
    end

    # Auto-renews the lease until the ticket is released or detached, but for at most +up_to+ seconds from
    # now. Renewal runs on a native thread, however busy Ruby is. Returns a Kept, which reports when the lock
    # (or any one of several) is lost.
    #
    # Raises Unsupported if the server does not renew leases, and InvalidInput if the ticket is already
    # auto-renewed.
    def keep(up_to)
      up_to = Native.seconds('up_to', up_to)
      Native.uninterruptible { @kept = Kept.new(Native.call { @native.keep(up_to) }) }
    end

    # Releases the lock, retrying for up to 5 s. If the caller is interrupted, the release continues in the
    # background.
    #
    # Raises NotHeld if the lease had expired (another client may have held the lock since), and
    # ReleaseUnconfirmed if no response arrived; at worst, the lock is held until its lease expires. With
    # several locks, the error describes one failure and Error#others the rest. All other locks were released.
    def release
      Native.request do
        @over = true
        @native.begin_release
      end
      nil
    end

    # Releases the lock in the background, without blocking.
    def give_back
      @over = true
      Native.call { @native.give_back }
      nil
    end

    # Whether #release, #give_back or +detach+ was called. Lease expiry does not affect this.
    def over?
      @over
    end

    # Returns the finalizer that runs when a ticket is garbage-collected.
    def self.finalizer(native) # :nodoc:
      proc do
        # At exit, Ruby runs all remaining finalizers in arbitrary order.
        next unless Thread.main.alive? && native.remaining.positive?

        name, block = describe(native)
        native.give_back
        warn "ticketing: #{name} released mid-lease because the ticket was garbage-collected. " \
             "Use `#{block}`, or keep a reference and call `release`. To hold a lock until its lease " \
             'expires, call `detach`'
      end
    end

    private

    # Copies a native grant into a frozen Grant.
    def plain(grant)
      Grant.new(**Grant.members.to_h { |name| [name, grant.public_send(name).freeze] }).freeze
    end
  end
end
