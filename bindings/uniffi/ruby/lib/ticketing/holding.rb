# frozen_string_literal: true

module Ticketing
  # Base class of Ticket and Tickets: renewal, loss notification and release.
  class Holding
    include ProcessLocal

    # The fencing domain, the scope in which tokens are comparable: 32 hexadecimal digits, or nil.
    attr_reader :domain
    # The Kept returned by #keep, or nil.
    attr_reader :kept

    def initialize(native, grant) # :nodoc:
      @native = native
      @domain = grant.domain.freeze
      @kept = @monitor = nil
      # A direct hold calls it from its own finalizer, which saves a second one.
      ObjectSpace.define_finalizer(self, self.class.finalizer(native)) if native.is_a?(TicketingUniffi::Tickets)
    end

    # A copy shares the lock. Ruby also copies the finalizer, which would warn while the original is in use.
    def initialize_copy(original) # :nodoc:
      super
      ObjectSpace.undefine_finalizer(self)
      @original = original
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
    # (or any one of several) is lost. Prints a warning if +up_to+ exceeds the server's <tt>--max-hold</tt>.
    #
    # Raises Unsupported if the server does not renew leases, and InvalidInput if the ticket is already
    # auto-renewed.
    def keep(up_to)
      up_to = Native.seconds('up_to', up_to)
      Native.uninterruptible { @kept = Kept.new(Native.call { @native.keep(up_to) }, self) }
      @kept.print_warning
      @kept
    end

    # Returns a Kept that reports the loss of the lock, with or without auto-renewal. Can raise NotHeld if it is
    # first called after the release.
    def monitor
      @kept || (@monitor ||= Kept.new(Native.call { @native.monitor }, self))
    end

    # Whether the protected work must stop: the lease is about to expire, or a stop was requested. See #monitor
    # for the reason. Always true in a forked child.
    def lost?
      monitor.lost?
    rescue NotHeld, Forked => e
      e.is_a?(Forked)
    end

    # Like #lost?, but also true after the release, so it suits a thread that can outlive the block.
    #
    # A stop request comes from Broker#close, Elector#stop, a Cancellation, #request_stop or #step_down. An exception
    # from the block, Thread#kill and the end of an elector's term also request a stop, before the release. A return,
    # +break+ or +throw+ does not, so #lost? stays false, and in Ruby 3.1, Timeout.timeout ends a block with +throw+.
    #
    # To hold the lock until such a thread has stopped, call #request_stop and join the thread in an +ensure+ clause
    # within the block.
    def should_stop?
      monitor.should_stop?
    rescue NotHeld, Forked
      true
    end

    # Blocks until #should_stop?, for at most +timeout+ seconds, and returns its value.
    def wait_for_stop(timeout = nil)
      monitor.wait_for_stop(timeout)
    rescue NotHeld, Forked
      true
    end

    # Like #monitor, but ignores stop requests. After its loss, the work must end immediately.
    def loss_only
      monitor.loss_only
    end

    # Makes #should_stop? and #lost? true in every thread, without blocking. The lock stays held and renewed.
    def request_stop
      Native.call { @native.request_stop }
      nil
    end

    # Ends an elector's term, from any thread, like #request_stop. Once the block has returned, the elector resigns
    # and campaigns again.
    def step_down
      request_stop
    end

    # Releases the lock, retrying for up to 5 s. If the caller is interrupted, the release continues in the
    # background.
    #
    # Raises NotHeld if the lease had expired (another client may have held the lock since), and
    # ReleaseUnconfirmed if no response arrived; at worst, the lock is held until its lease expires. With
    # several locks, the error describes one failure and Error#others the rest. All other locks were released.
    #
    # The ticket of a hold raises NotHeld with a +loss_reason+ if the lock was lost. ReleaseUnconfirmed does not
    # undo the work, so never repeat work because of it. A second release raises NotHeld without a +loss_reason+.
    def release
      Native.request { @native.begin_release }
      nil
    end

    # Releases the lock in the background, without blocking.
    def discard
      Native.call { @native.discard }
      nil
    end

    # Whether #release, #discard or +detach+ was called. Lease expiry does not affect this. Always true in a
    # forked child.
    def ended?
      !@native.is_owned
    end

    # Sets #kept for an acquire whose +keep+ option has started the renewal.
    def set_kept # :nodoc:
      (@kept = monitor).print_warning
    end

    def start_block # :nodoc:
      Native.call { @native.start_block }
    end

    def end_block(has_failed) # :nodoc:
      Native.request { @native.begin_exit(has_failed) }
    end

    # Undoes the acquire or adoption, because the work never starts.
    def abandon # :nodoc:
      @native.abandon
    end

    # Returns the finalizer of a ticket. It only warns, because the protected work may still be running.
    def self.finalizer(native) # :nodoc:
      proc do
        # At exit, Ruby runs all remaining finalizers in arbitrary order.
        next unless Thread.main.alive? && native.remaining.positive?

        name = key_names(native)
        if !native.is_hold
          warn "ticketing: the lease of #{name} is left to expire, because its ticket was garbage-collected without " \
               'a release. Use `hold` with a block, or keep a reference and call `release` or `detach`'
        elsif !native.monitor.loss_only.is_lost
          warn "ticketing: [TICKETING_HOLD_LEAKED] the hold of #{name} is still being renewed, but its ticket was " \
               'garbage-collected without a release. Call `release` in an `ensure` clause, or use `hold` with a block. ' \
               'Use `deadline:` instead of `Timeout.timeout`, and an Array to hold several keys'
        end
      end
    end

    # Like the core, a message names at most five keys.
    def self.key_names(native) # :nodoc:
      names = native.tokens.map { |lock| lock.key.inspect }
      names.first(5).join(', ') + (names.size > 5 ? " and #{names.size - 5} more" : '')
    end
    private_class_method :key_names

    private

    def detach_all
      JSON.parse(Native.call { @native.detach_json }, freeze: true).map { |fields| Grant.from_fields(fields) }
    end
  end
end
