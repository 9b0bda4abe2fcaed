# frozen_string_literal: true

module Ticketing
  # How one connection stands.
  Connection = Struct.new(:address, :open, :domain, :node, :leads, :extension, :last_error, keyword_init: true)

  # Keeps connections to all servers in the background and heals them by itself. Make one for the
  # whole program, and name all nodes of a cluster.
  class Broker
    include Bound

    # Opens a broker for a block, and closes it at its end.
    def self.open(*addresses, **settings)
      broker = new(*addresses, **settings)
      return broker unless block_given?

      begin
        yield broker
      ensure
        broker.close
      end
    end

    # Connects in the background and returns at once.
    #
    # +secret+:: the secret shared with the servers; it never crosses the wire.
    # +tls+:: +true+, or a hash with +ca_file+, +ca_pem+, +server_name+,
    #         +dangerously_accept_any_certificate+.
    # +expect_domain+:: the one fencing domain to talk to: 32 hexadecimal digits.
    # +max_pending+:: how many acquires, and how many releases, may be pending: 16,384.
    # +only_configured+:: dial these addresses alone; by default a leader that a server names is dialled too.
    # +client_name+:: what operators see beside the locks that this broker holds; the first 48 bytes count. By default
    #                 program and host, such as +payroll.rb@db3+; an empty one says nothing.
    # +token+:: the older name of +secret+; give one of the two.
    def initialize(*addresses, secret: nil, tls: nil, expect_domain: nil, max_pending: nil, only_configured: false,
                   client_name: nil, token: nil)
      tls = {} if tls == true
      tls = TicketingUniffi::TlsSettings.new(**tls) if tls
      @native = Native.call do
        settings = TicketingUniffi::BrokerSettings.new(
          addresses: addresses.flatten, secret: secret, token: token, tls: tls || nil, expect_domain: expect_domain,
          max_pending: max_pending && integer('max_pending', max_pending, 32), only_configured: only_configured,
          client_name: client_name
        )
        TicketingUniffi::TicketBroker.new(settings)
      end
    end

    # Waits in the queue of +key+ for up to +wait+ seconds (0 to 255, by default 30), then holds the
    # lock until it is released, or until the server takes it back after +lease+ seconds (1 to 250,
    # by default 60). Fractions are rounded up. The lock is not re-entrant.
    #
    # With a block: runs it with the ticket, releases that whatever happens inside, and returns what
    # the block does, always: what was done under the lock stands, so a release that fails is a
    # warning. With +raise_on_release_error+ it is raised, unless the block raised something itself.
    #
    # With +keep+ the lease is renewed for up to so many seconds, as Ticket#keep does. Nothing interrupts
    # the block when the lock is lost all the same: let it ask <tt>ticket.kept.lost?</tt> between its steps.
    # Where the server renews no leases, Unsupported is raised, and the block does not run.
    #
    # If the waiting is interrupted (Timeout.timeout, Thread#raise, a signal), the queue is left, and a
    # grant that comes all the same is given back.
    #
    # Raises Timeout, Busy, NotConnected and others if it was certainly not acquired. Raises
    # Indeterminate if it was sent and no answer came: the critical section is off limits, and
    # Indeterminate#verify clears it up. Raises InsufficientLease if nothing is left of the lease when
    # the ticket gets here, or less than +min_remaining+.
    def acquire(key, wait: nil, lease: nil, min_remaining: nil, keep: nil, raise_on_release_error: false, &section)
      hold(section, keep, raise_on_release_error) do
        begin_acquire(key, wait: wait, lease: lease, min_remaining: min_remaining)
      end
    end

    # Acquires 2 to 32 locks, or none, and holds them as Tickets. They are taken one after the other, and by
    # everybody in the same order, so calls that name the same keys in another order cannot deadlock.
    #
    #   broker.acquire_all(['account:7', 'account:12'], wait: 30) do |both|
    #     puts "write with the tokens #{both.tokens.values.join(' and ')}"
    #   end
    #
    # Takes what #acquire takes, and a block as that does. The wait is one for all. What is taken is renewed
    # until the last one comes; +min_remaining+ is the least that must be left of every lease then.
    #
    # Raises what #acquire raises, about the lock that was not to be had.
    def acquire_all(keys, wait: nil, lease: nil, min_remaining: nil, keep: nil, raise_on_release_error: false, &section)
      hold(section, keep, raise_on_release_error) do
        begin_acquire_all(keys, wait: wait, lease: lease, min_remaining: min_remaining)
      end
    end

    # One immediate try that never enters the queue: Timeout if the lock is held. Takes +keep+ and a block
    # as #acquire does.
    def try_acquire(key, lease: nil, keep: nil, raise_on_release_error: false, &section)
      lease = Native.seconds('lease', lease)
      hold(section, keep, raise_on_release_error) { Acquire.new(Native.call { @native.try_acquire(key, lease) }) }
    end

    # Enters the queue of +key+ and returns at once with an Acquire, whose ticket is to be waited for.
    # Acquires of one key queue in the order in which they are begun.
    def begin_acquire(key, wait: nil, lease: nil, min_remaining: nil)
      options = in_seconds(wait: wait, lease: lease, min_remaining: min_remaining)
      Acquire.new(Native.call { @native.acquire(key, *options) })
    end

    # Begins what #acquire_all does, and returns at once with an AcquireAll, whose tickets are to be waited
    # for.
    def begin_acquire_all(keys, wait: nil, lease: nil, min_remaining: nil)
      raise TypeError, "keys must be several names, not #{keys.class}" unless keys.is_a?(Enumerable)

      options = in_seconds(wait: wait, lease: lease, min_remaining: min_remaining)
      AcquireAll.new(Native.call { @native.acquire_all(keys.to_a, *options) })
    end

    # Gives back the lock that was granted under exactly this token.
    def release(key, token)
      Native.request { @native.begin_release(key, integer('token', token, 64)) }
      nil
    end

    # Waits until a session is open that can be asked for locks, for up to +timeout+ seconds.
    def wait_ready(timeout = 10)
      timeout = Native.seconds('timeout', timeout)
      Native.request { @native.begin_wait_ready(timeout) }
      nil
    end

    # How the connections stand, in the order of the addresses.
    def connections
      Native.call { @native.connections }.map do |seen|
        Connection.new(**Connection.members.to_h { |name| [name, seen.public_send(name)] }).freeze
      end
    end

    # Ends the broker in order, within 5 s, and within 2 s where no server answers: acquires that wait
    # end as Closed, or as Indeterminate where that cannot be known, and every lock that a ticket still
    # holds is given back: what shall outlive the broker is detached before. Closing twice does no harm.
    def close
      Native.request { @native.begin_shutdown }
      nil
    end

    private

    def in_seconds(named)
      named.map { |name, secs| Native.seconds(name, secs) }
    end

    # Runs the section with the ticket of the acquire that the block begins; without a section
    # returns the ticket.
    def hold(section, keep, raise_on_release_error)
      keep = Native.seconds('keep', keep)
      unless keep.nil? || (0...Float::INFINITY).cover?(keep)
        # The ticket would refuse it, too, but only once there is one.
        raise InvalidInput, "keep is #{keep}; it must be a number of seconds that is neither negative nor endless"
      end

      acquire = ticket = nil
      Native.whole { acquire = yield }
      acquire.join
      Native.whole { ticket = acquire.take }
      ticket.keep(keep) if keep
      return section.call(ticket) if section

      handed_out = true
      ticket
    rescue Exception # rubocop:disable Lint/RescueException
      failed = true
      raise
    ensure
      if ticket.nil?
        # Only if the waiting was interrupted.
        acquire&.cancel
      elsif !handed_out
        leave(ticket, raise_on_release_error, failed)
      end
    end

    def leave(ticket, raises, failed)
      ticket.release unless ticket.over?
    rescue Error => e
      raise if raises && !failed

      story = failed ? 'failed, and so did its release' : 'is through, and then its release failed'
      warn "ticketing: what was done under the lock #{story}: #{e.message}"
    ensure
      # Only if that was interrupted before it began.
      ticket.give_back
    end

    # The generated code would cut a fraction off.
    def integer(name, value, bits)
      raise TypeError, "#{name} must be an Integer, not #{value.class}" unless value.is_a?(Integer)
      raise InvalidInput, "#{name} is #{value}; it must be 0 to 2^#{bits} - 1" unless (0...(1 << bits)).cover?(value)

      value
    end
  end
end
