# frozen_string_literal: true

module Ticketing
  # The native state of a block on one key. It replaces the generated objects for the acquire, the ticket and the
  # exit, which would triple the CPU time of a lock, and implements their methods with the C functions of
  # src/direct.rs. Every other method uses a generated object, which is created on first use.
  class DirectHold # :nodoc: all
    # None of these blocks or releases the GVL.
    module C
      extend FFI::Library
      ffi_lib LIBRARY

      attach_function :acquire, :ticketing_ruby_acquire, %i[uint64 buffer_in size_t buffer_in size_t], :uint64
      attach_function :poll, :ticketing_ruby_poll, %i[uint64 uint64], :int32
      attach_function :take, :ticketing_ruby_take, %i[uint64 buffer_out], :int32
      attach_function :enter, :ticketing_ruby_enter, %i[uint64], :int32
      attach_function :leave, :ticketing_ruby_exit, %i[uint64 bool], :int32
      attach_function :is_owned, :ticketing_ruby_is_owned, %i[uint64], :bool
      attach_function :free, :ticketing_ruby_free, %i[uint64], :void
    end

    # The values of `Status`.
    FAILED = 0
    DONE = 1
    PENDING = 2
    ACQUIRED = 3

    # The layout of `RawGrant`.
    GRANT_FORMAT = 'Q3S2Z32'
    GRANT_BYTES = 64

    RESPONSES = { DONE => TicketingUniffi::Response::DONE.new, PENDING => TicketingUniffi::Response::PENDING.new }.freeze

    def self.finalizer(id)
      proc do
        # Only an abandoned fiber leaves its block without ending it.
        Holding.finalizer(TicketingUniffi.direct_tickets(id)).call if C.is_owned(id)
      ensure
        C.free(id)
      end
    end

    # Submits the acquire. +client+ is the ID of a registration. The caller defers interrupts.
    def initialize(client, key, options)
      @key = key
      @is_granted = false
      @tickets = nil
      @id = C.acquire(client, key, key.bytesize, options, options.bytesize)
      ObjectSpace.define_finalizer(self, DirectHold.finalizer(@id))
    end

    # The methods of TicketingUniffi::Pending, first for the acquire and then for the exit.

    def poll(waiter)
      C.poll(@id, waiter) != PENDING
    end

    def is_complete
      poll(0)
    end

    def response
      buffer = FFI::Buffer.new(:uint64, GRANT_BYTES / 8) unless @is_granted
      status = C.take(@id, buffer)
      return acquired(buffer) if status == ACQUIRED

      RESPONSES[status] || TicketingUniffi.direct_failure(@id)
    end

    # An exit continues in the background.
    def cancel
      TicketingUniffi.direct_acquire(@id).cancel unless @is_granted
    end

    # Also a method of TicketingUniffi::Tickets. It relies on no state in Ruby, which an interrupt may have left unset.
    def abandon
      C.is_owned(@id) ? TicketingUniffi.direct_tickets(@id).abandon : cancel
    end

    def begin_verify(timeout)
      TicketingUniffi.direct_acquire(@id).begin_verify(timeout)
    end

    # The methods of TicketingUniffi::Tickets.

    def start_block
      check(C.enter(@id))
    end

    def begin_exit(has_failed)
      check(C.leave(@id, has_failed))
      self
    end

    (TicketingUniffi::Tickets.instance_methods(false) - instance_methods(false)).each do |name|
      define_method(name) { |*args| (@tickets ||= TicketingUniffi.direct_tickets(@id)).public_send(name, *args) }
    end

    private

    def acquired(buffer)
      @is_granted = true
      token, owner, generation, slot, limit, domain = buffer.get_bytes(0, GRANT_BYTES).unpack(GRANT_FORMAT)
      share = TicketingUniffi::Share.new(generation:, slot:, limit:) unless limit.zero?
      domain = domain.empty? ? nil : domain.force_encoding(Encoding::UTF_8)
      grant = TicketingUniffi::Grant.new(key: @key, token:, owner:, domain:, remaining: nil, share:)
      TicketingUniffi::Response::ACQUIRED.new(tickets: self, first: grant, tokens: nil)
    end

    def check(status)
      Native.raise_failure(TicketingUniffi.direct_failure(@id)) if status == FAILED
    end
  end

  private_constant :DirectHold
end
