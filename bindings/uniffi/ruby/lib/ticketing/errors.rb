# frozen_string_literal: true

module Ticketing
  # Base class of all errors. Each subclass calls for different handling.
  class Error < StandardError
    TRANSIENT_KINDS = TicketingUniffi.transient_kinds.map(&:to_sym).freeze
    private_constant :TRANSIENT_KINDS

    # The requested key, if it was valid.
    attr_reader :key
    # The acquire's owner ID, as sent to the server.
    attr_reader :owner
    # The fencing token of the failed renewal or release.
    attr_reader :token
    # Further errors from the same multi-lock renewal or release, one Error per lock.
    attr_reader :others
    # If the error reports a lost lock, the reason (see Kept#reason). Otherwise nil.
    attr_reader :loss_reason

    def initialize(message = nil, key: nil, owner: nil, token: nil, others: [], loss_reason: nil)
      super(message)
      @key = key
      @owner = owner
      @token = token
      @others = others
      @loss_reason = loss_reason
    end

    # Whether the same call may succeed later without a change to the program or its configuration.
    def transient?
      TRANSIENT_KINDS.include?(kind)
    end

    # The language-independent name of the error kind, such as +:not_connected+.
    def kind
      self.class.name.split('::').last.gsub(/(?<=[a-z])[A-Z]/) { "_#{_1}" }.downcase.to_sym
    end
  end

  # Timed out in the queue. The lock was not acquired.
  class Timeout < Error; end

  # The server is at a limit or is not the leader. The lock was not acquired or not renewed.
  class Busy < Error; end

  # No leader was reachable in time. An acquire may have been sent, but is safe to retry: a late grant is
  # released or expires. A renewal is unconfirmed.
  class NotConnected < Error; end

  # The acquire was sent and its outcome is unknown. Do not enter the critical section; resolve the outcome
  # with #verify.
  class Indeterminate < Error
    # The Acquire, set by the code that creates this error.
    attr_writer :acquire

    # Queries the outcome for up to +timeout+ seconds. Returns a Ticket, with the original acquire's options, if
    # the lock is held. Returns nil if it was not granted and never will be. After a multi-lock acquire the
    # result is always nil, and none of the locks is held. After Broker#hold or Broker#unscoped_hold, the ticket is an
    # unscoped hold.
    #
    # Raises Indeterminate if the outcome is still unknown; the call can be retried on this error.
    def verify(timeout = 10)
      raise InvalidInput, 'this error has no acquire to verify' unless @acquire

      @acquire.verify(timeout)
    end

    # Omits the acquire, which cannot be verified from another process.
    def _dump(_depth) # :nodoc:
      Marshal.dump([message, { key: key, owner: owner, token: token }, backtrace])
    end

    def self._load(text) # :nodoc:
      message, about, trace = Marshal.load(text)
      new(message, **about).tap { _1.set_backtrace(trace) }
    end
  end

  # The grant had too little lease remaining and was released.
  class InsufficientLease < Error; end

  # The lock is not held with this token: the lease expired, or it was already released.
  class NotHeld < Error; end

  # The release was not confirmed in time. At worst, the lock is held until its lease expires.
  class ReleaseUnconfirmed < Error; end

  # The server rejected the credential, or denied access to the key.
  class Auth < Error; end

  # TLS setup failed, or the certificate is untrusted.
  class Tls < Error; end

  # The server's fencing domain differs from the expected one.
  class WrongDomain < Error; end

  # An argument is invalid. Nothing was sent.
  class InvalidInput < Error; end

  # This client has too many pending requests, or the process cannot get a thread or descriptor. Nothing was sent.
  class ClientCapacity < Error; end

  # The client is closed.
  class Closed < Error; end

  # The server lacks a required protocol extension.
  class Unsupported < Error; end

  # The acquire was cancelled.
  class Cancelled < Error; end

  # The ticket or acquire was inherited from the parent process, which still owns it.
  class Forked < Error; end

  # The client panicked, which is a bug. The outcome of the request is unknown.
  class Internal < Error; end

  # Base class of the rejections of FencedTransaction#fenced_transaction, none of which is transient. The block did
  # not run, and the transaction was rolled back.
  class FencingError < Error; end

  # A later holder has passed the fence, so this ticket's grant has ended.
  class StaleToken < FencingError; end

  # The ticket and the fence belong to different fencing domains, so their tokens are not comparable.
  class ForeignDomain < FencingError; end

  # The fence table is missing or could lose tokens, or the transaction is read-only or has an outdated snapshot.
  class UnusableFence < FencingError; end

  # The guard's statements did not run in one transaction, as behind a proxy that pools single statements.
  class NoTransaction < FencingError; end
end
