# frozen_string_literal: true

module Ticketing
  # The status of one connection.
  Connection = Struct.new(:address, :open, :domain, :node, :leads, :extension, :last_error, keyword_init: true)

  # The client. Connects to all servers in the background and reconnects automatically. Create one per
  # program, and list every node of a cluster. In a forked child, it opens its own connections on first use.
  class Broker
    include ProcessLocal

    # Creates a client, yields it, and closes it when the block exits.
    def self.open(*addresses, **settings)
      broker = new(*addresses, **settings)
      return broker unless block_given?

      begin
        yield broker
      ensure
        broker.close
      end
    end

    def self.from_native(native) # :nodoc:
      allocate.tap { |broker| broker.send(:attach, native) }
    end

    # Returns immediately and connects in the background.
    #
    # +secret+:: the client secret shared with the servers. It is never sent over the network.
    # +secret_file+:: a file with the secret. Like +ca_file+, it is read again on each reconnect.
    # +tls+:: +true+, or a hash with +ca_file+, +ca_pem+, +server_name+,
    #         +dangerously_accept_any_certificate+, and a client certificate in +cert_file+ and +key_file+.
    # +expect_domain+:: use only servers in this fencing domain (32 hexadecimal digits).
    # +max_pending+:: maximum number of pending acquires and, separately, releases. Default: 16,384.
    # +only_configured+:: connect only to +addresses+. By default the client also connects to a leader that a
    #                     server reports.
    # +client_name+:: the name that operators see on this client's locks, truncated to 48 bytes. Default:
    #                 program, host and PID, such as <tt>payroll.rb@db3[42]</tt>. An empty string sends no name.
    # +drain_timeout+:: how long #close waits for running blocks and terms, in seconds. Default: 5.
    def initialize(*addresses, secret: nil, tls: nil, expect_domain: nil, max_pending: nil, only_configured: false,
                   client_name: nil, secret_file: nil, drain_timeout: nil)
      secret_file = secret_file.to_path if secret_file.respond_to?(:to_path)
      tls = tls_settings(tls == true ? {} : tls) if tls
      native = Native.call do
        settings = TicketingUniffi::BrokerSettings.new(
          addresses: addresses.flatten.map { |address| Native.text('address', address) },
          secret: secret, tls: tls || nil, expect_domain: expect_domain,
          max_pending: max_pending && Native.integer('max_pending', max_pending, 32),
          only_configured: only_configured, client_name: client_name,
          secret_file: secret_file && Native.text('secret_file', secret_file)
        )
        TicketingUniffi::TicketBroker.with_drain_timeout(settings, Native.seconds('drain_timeout', drain_timeout))
      end
      attach(native)
    end

    # Runs the block under the lock +key+, and returns its value unless the lock was lost. Yields a Ticket, or
    # Tickets for an Array of 1 to 256 keys. Free keys take one round trip together.
    #
    # Waits for up to +wait+ seconds (default 60), and resolves an acquire that gets no response. The +lease+
    # (default 30 seconds) is renewed while the block runs, so a block that hangs keeps the lock for +keep+ seconds,
    # or else until the server's <tt>--max-hold</tt>, but at least for its first lease. With <tt>keep: 0</tt>, that
    # lease is the time limit. The other options are those of #acquire.
    #
    # Neither a loss nor #close interrupts the block, so poll <tt>ticket.should_stop?</tt> between steps. The
    # block may release its ticket early, but not detach it.
    #
    # An interrupt, including the exception of a +trap+ handler, ends the renewal wherever it arrives. If a handler
    # raises just as the acquire is submitted, a later grant is left to expire instead of being released.
    #
    # Raises NotHeld with a +loss_reason+ if the lock was lost, even if the block returned normally: its work may
    # have committed. Any other failed release only warns, and the block's own exception passes through, after a stop
    # request. Raises an error of #acquire without running the block, or Unsupported if the server does not renew
    # leases, unless +keep+ is within the lease.
    #
    # Raises ArgumentError without a block, and InvalidInput inside an ActiveRecord transaction, which would commit
    # after the release. Nothing is sent in either case.
    def hold(key, wait: nil, lease: nil, min_remaining: nil, hold_at_least: nil, shared: false, limit: nil,
             deadline: nil, keep: nil, cancellation: nil, &block)
      unless block
        raise ArgumentError, 'hold requires a block. In `puts broker.hold(key) do … end`, Ruby passes the block to ' \
                             '`puts`, so use braces there. To lock without a block, call `unscoped_hold`'
      end

      # Reading the options from the `binding` would be too slow here.
      options = { hold: true, wait:, lease:, min_remaining:, hold_at_least:, shared:, limit:, deadline:, keep: }
      run(key, key.is_a?(Enumerable), options, cancellation, block)
    end

    # Like #hold, but returns the ticket, which is renewed until Holding#release ends the hold from any thread or
    # fiber. With <tt>wait: 0</tt>, a held lock raises Timeout. A +cancellation+ governs only the wait. It may start
    # inside an ActiveRecord transaction; release it only after that transaction has ended. That transaction may
    # already have a snapshot, so read the protected rows with <tt>lock!</tt>, or use READ COMMITTED.
    #
    # A hold that is never released is like a block that hangs: garbage collection does not end it, and #close waits
    # for it until the +drain_timeout+. Its lease is then left to expire, as it is when the process exits. A ticket
    # that is collected while its lock is held prints the warning +TICKETING_HOLD_LEAKED+.
    #
    # Timeout.timeout or Thread#raise can interrupt the caller before it has assigned the ticket, which would leave
    # the lock renewed. To allow interrupts only during the wait, assign the ticket within
    # <tt>Thread.handle_interrupt(Object => :on_blocking) { … }</tt>. That does not defer a +trap+ handler, so
    # use #hold if a handler can raise or exit.
    #
    # Raises ArgumentError if it is given a block, and otherwise the errors with which #hold fails to acquire.
    def unscoped_hold(key, wait: nil, lease: nil, min_remaining: nil, hold_at_least: nil, shared: false, limit: nil,
                      deadline: nil, keep: nil, cancellation: nil)
      reject_block('unscoped_hold') if block_given?
      run(key, key.is_a?(Enumerable), Native.options(binding).merge(hold: true), cancellation, nil)
    end

    # Like #hold, but does not wait by default, and returns nil if the lock is held. An outage is an error.
    #
    # With +hold_at_least+, it is a throttle. A block that fails keeps that minimum, so its retry would be skipped.
    # For a job that must succeed once, use +once_a_day+ from the guide.
    def try_hold(key, wait: nil, **options)
      unless block_given?
        raise ArgumentError, 'try_hold requires a block; without one, use `unscoped_hold(key, wait: 0)`'
      end

      has_started = false
      hold(key, wait: wait || 0, **options) do |ticket|
        has_started = true
        yield ticket
      end
    rescue Timeout
      raise if has_started
    end

    # Returns a Ticket with a fixed lease. Prefer #hold or #unscoped_hold, which renew it.
    #
    # Acquires +key+, waiting in its FIFO queue for up to +wait+ seconds (0 to 86400, default 30). The lock is
    # held until it is released or its +lease+ expires (1 to 250 seconds, default 60). Fractions are rounded
    # up. Locks are not reentrant.
    #
    # The lock is exclusive by default. +limit+ (1 to 65535) makes it a semaphore with at most that many holders,
    # and +shared+ a read lock, which excludes only exclusive holders. Pass at most one of the two.
    #
    # +keep+ auto-renews the lease for up to that many seconds, like Ticket#keep. If the server does not renew
    # leases, raises Unsupported.
    #
    # +hold_at_least+ keeps the lock held for that long after its grant, up to the server's <tt>--max-hold</tt>, even if
    # it is released earlier and the process exits.
    #
    # +deadline+ is an unrounded limit on the wait, in seconds, which also applies to an unresponsive server. Renewing
    # the late grant of a #hold can add up to 5 s. +resolve+
    # verifies an acquire that got no response, and starts a new one if it was not granted. A +cancellation+ lets
    # another thread withdraw the waiter or ask the block to stop; see Cancellation.
    #
    # If the wait is interrupted (Timeout.timeout, Thread#raise, a signal), the client leaves the queue and
    # releases any late grant.
    #
    # Raises Timeout, Busy, NotConnected or another Error if the lock was not acquired. Raises Indeterminate
    # if the request was sent but no response arrived: do not enter the critical section, and resolve the
    # outcome with Indeterminate#verify. Raises InsufficientLease if the ticket arrives expired or with less
    # than +min_remaining+ left. Raises ArgumentError if it is given a block, and then sends nothing.
    #
    # Prefer #hold if you expect interruptions: an exception can arrive before the ticket is assigned, and the lock
    # then stays held until its lease expires.
    def acquire(key, wait: nil, lease: nil, min_remaining: nil, hold_at_least: nil, shared: false, limit: nil,
                deadline: nil, resolve: false, keep: nil, cancellation: nil)
      reject_block('acquire') if block_given?
      run(key, false, Native.options(binding), cancellation, nil)
    end

    # Acquires 1 to 256 locks, all or none, and returns Tickets. Duplicate keys are ignored. Every client acquires
    # the keys sequentially in the same order, so calls that list them in different orders cannot deadlock.
    # Free keys take one round trip together.
    #
    # Accepts the same options as #acquire, but the locks are always exclusive: +shared+ or a +limit+
    # above 1 raises InvalidInput. +wait+ applies to the whole call. Earlier leases are renewed until the last lock
    # is granted, at which point each must have +min_remaining+ left.
    #
    # Raises the same errors as #acquire, for the lock that could not be acquired.
    def acquire_all(keys, wait: nil, lease: nil, min_remaining: nil, hold_at_least: nil, shared: false, limit: nil,
                    deadline: nil, resolve: false, keep: nil, cancellation: nil)
      reject_block('acquire_all') if block_given?
      run(keys, true, Native.options(binding), cancellation, nil)
    end

    # Tries once without queueing, and raises Timeout if the lock is held. Otherwise like #acquire.
    def try_acquire(key, lease: nil, hold_at_least: nil, shared: false, limit: nil, deadline: nil, resolve: false,
                    keep: nil, cancellation: nil)
      reject_block('try_acquire', 'try_hold') if block_given?
      acquire(key, **Native.options(binding), wait: 0, cancellation:)
    end

    # Waits to win the election +name+, for up to +wait+ seconds (default: no limit). +value+ is what observers
    # see, such as an address: one non-empty line, with at most 160 bytes together with +name+.
    #
    # The leadership is a Ticket whose +lease+ (default 10 seconds) is auto-renewed. With a block, yields it and
    # resigns however the block exits; poll <tt>ticket.lost?</tt> between steps. Without a block, returns it, and
    # Ticket#release resigns. +deadline+ and +cancellation+ are as for #acquire.
    #
    # Raises the errors of #acquire, and Unsupported if the servers do not support elections. A block fails after a
    # loss, like that of #hold.
    def campaign(name, value, wait: nil, lease: nil, deadline: nil, cancellation: nil, &block)
      options = Native.option_text(Native.options(binding))
      args = [Native.text('name', name), Native.text('value', value), options]
      scope(block, cancellation:) do
        Acquiring.new(Native.call { @native.begin_campaign(*args) })
      end
    end

    # Returns an Elector for the election +name+; call its +start+. It runs the block like #campaign, and campaigns
    # again, with backoff, after a loss, an outage or a rejection, and after the block returns or raises.
    def elector(name, value, lease: nil, &block)
      raise ArgumentError, 'elector requires a block, which runs during each term' unless block

      name = Native.text('name', name)
      native = Native.call { @native.elector(name, Native.text('value', value), Native.seconds('lease', lease)) }
      Elector.new(self, native, name, block)
    end

    # Returns the KeyStatus of any key. The read is linearizable.
    #
    # Raises NotConnected if no response arrives within 5 s, Busy if the server is at a limit, and Unsupported if
    # it does not support elections.
    def status(key)
      observe(Native.text('key', key))
    end

    # Returns the Leader of an election, or nil. Raises the errors of #status.
    def leader(name)
      observe(Native.text('name', name)).leader
    end

    # Yields the Leader of an election, or nil, and then each change. A short-lived leader can be skipped. Without
    # a block, returns an Enumerator.
    #
    # Raises the errors of #status, except that it waits through outages after its first result.
    #
    # Closing the client ends it with Closed.
    def watch(name)
      name = Native.text('name', name)
      return enum_for(:watch, name) unless block_given?

      watch = Native.call { TicketingUniffi::Watch.new }
      loop { yield KeyStatus.from_native(Native.request { watch.begin_next(@native, name) }.status).leader }
    end

    # Takes over a detached lock from any process or language, for +lease+ seconds from now. +grant+ is a Grant, its
    # JSON text or the parsed Hash. The Ticket has a new fencing token, so a grant has only one adopter. An Array of
    # grants returns Tickets. If the first key in bytewise order fails, nothing changes. If another fails, all are released.
    #
    # +keep+ and +cancellation+ are as for #acquire. With a block, yields the ticket, releases it however the block
    # exits, and raises NotHeld with a +loss_reason+ if the lock was lost.
    #
    # Raises NotHeld if the grant was already adopted, was released or has expired, WrongDomain if it belongs to
    # another cluster, Unsupported if the servers do not support adoption, or the errors of Ticket#renew.
    def adopt(grant, lease: 60, keep: nil, cancellation: nil, &block)
      lease = Native.seconds('lease', lease)
      keep = Native.seconds('keep', keep)
      unless keep.nil? || (0...Float::INFINITY).cover?(keep)
        # Ticket#keep validates this too, but only after the adoption has consumed the grant.
        raise InvalidInput, "invalid keep #{keep}: expected a finite, non-negative number of seconds"
      end

      scope(block, cancellation:, prepare: keep && ->(ticket) { ticket.keep(keep) }) do
        Acquiring.new(Native.call { @native.begin_adopt(Native.grant_json(grant), lease) })
      end
    end

    # Starts acquiring +key+ and returns an Acquire without blocking. Acquires of the same key queue in the
    # order they were started.
    def begin_acquire(key, wait: nil, lease: nil, min_remaining: nil, hold_at_least: nil, shared: false, limit: nil,
                      deadline: nil, resolve: false)
      submit(key, Native.option_text(Native.options(binding)))
    end

    # Starts #acquire_all and returns an AcquireAll without blocking.
    def begin_acquire_all(keys, wait: nil, lease: nil, min_remaining: nil, hold_at_least: nil, shared: false,
                          limit: nil, deadline: nil, resolve: false)
      submit_all(keys, Native.option_text(Native.options(binding)))
    end

    # Releases the lock granted with this token.
    def release(key, token)
      Native.request { @native.begin_release(Native.text('key', key), Native.integer('token', token, 64)) }
      nil
    end

    # Blocks for up to +timeout+ seconds until a connection is ready to serve acquires.
    def wait_ready(timeout = 10)
      timeout = Native.seconds('timeout', timeout)
      Native.request { @native.begin_wait_ready(timeout) }
      nil
    end

    # Returns the status of each connection, in address order.
    def connections
      Native.call { @native.connections }.map do |status|
        Connection.new(**Connection.members.to_h { |name| [name, status.public_send(name)] }).freeze
      end
    end

    # Closes the client gracefully, within 5 s, or 2 s if no server responds. Pending acquires fail with
    # Closed, or with Indeterminate if their outcome is unknown. Locks held by tickets are released, so first
    # detach any that must outlive the client. Idempotent.
    #
    # A running block, term or unscoped hold keeps its lock: it gets a stop request, and the +drain_timeout+ to end.
    # If it is still running then, it gets a loss, and its lease is left to expire.
    def close
      Native.request { @native.begin_shutdown }
      nil
    end

    private

    def attach(native)
      @native = native
      @registration = TicketingUniffi::Registration.of_broker(native)
      @id = @registration.id
    end

    # Ruby would ignore the block, so the work would never run, and nothing would release the lock.
    def reject_block(name, replacement = 'hold')
      raise ArgumentError, "#{name} takes no block; to run one under the lock, call `#{replacement}`"
    end

    # Runs +block+ under the locks +keys+, or returns their ticket. Unless +is_set+, +keys+ is a single key.
    def run(keys, is_set, options, cancellation, block)
      text = Native.option_text(options)
      scope(block, cancellation:, prepare: options[:keep] && :set_kept.to_proc) do
        next submit_all(keys, text) if is_set

        block ? Acquiring.new(DirectHold.new(@id, Native.text('key', keys), text)) : submit(keys, text)
      end
    end

    def scope(block, cancellation:, prepare: nil, &start)
      ActiveRecordSupport.reject_open_transaction if block
      Scope.hold(block, cancellation:, prepare:, &start)
    end

    def submit(key, options)
      Acquire.new(Native.call { @native.begin_acquire(Native.text('key', key), options) })
    end

    def submit_all(keys, options)
      raise TypeError, "keys must be an Enumerable, not #{keys.class}" unless keys.is_a?(Enumerable)

      # The enumeration may be endless. The native library rejects a list that exceeds the limit.
      keys = keys.first(TicketingUniffi.max_key_list + 1).map { |key| Native.text('element of keys', key) }
      AcquireAll.new(Native.call { @native.begin_acquire_all(JSON.generate(keys), options) })
    end

    def tls_settings(options)
      options = { **options }.to_h do |name, value|
        [name, name.end_with?('_file') && value.respond_to?(:to_path) ? value.to_path : value]
      end
      TicketingUniffi::TlsSettings.new(**options)
    end

    def observe(key)
      KeyStatus.from_native(Native.request { @native.begin_status(key) }.status)
    end
  end
end
