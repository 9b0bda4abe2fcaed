# frozen_string_literal: true

module Ticketing
  # Calls into the native library and translates its errors.
  module Native
    ERRORS = TicketingUniffi::TicketError.constants.map { |name| TicketingUniffi::TicketError.const_get(name) }.freeze

    class << self
      # Calls the native library. Native functions never block.
      def call(acquire = nil)
        yield
      rescue *ERRORS => e
        raise translate(e, acquire), cause: nil
      rescue TicketingUniffi::InternalError => e
        raise Internal, e.message, cause: nil
      rescue EncodingError, RangeError => e
        raise InvalidInput, e.message, cause: nil
      end

      # Defers interrupts so that the block can store its result. A lock or queue entry that is not yet
      # assigned to a variable could not be released.
      def uninterruptible(&block)
        Thread.handle_interrupt(Object => :never, &block)
      end

      # Starts a request and blocks until it completes.
      def request(&start)
        pending = nil
        uninterruptible { pending = call(&start) }
        IO.for_fd(pending.descriptor, autoclose: false).wait_readable
        answer = call { pending.answer }
        raise combined_error(answer.errors), cause: nil if answer.failed?

        answer
      ensure
        # Close the descriptor even when interrupted, instead of leaving it to the GC.
        pending&.close
      end

      # Converts a duration to a Float; nil stays nil. The native library validates the range.
      def seconds(name, value)
        return value if value.nil?
        raise TypeError, "#{name} must be a number of seconds, not #{value.class}" unless value.is_a?(Numeric)

        value.to_f
      end

      private

      def combined_error(errors)
        first, *others = errors
        translate(first, nil, others.map { |error| translate(error, nil) })
      end

      def translate(error, acquire, others = [])
        kind = Ticketing.const_get(error.class.name.split('::').last)
        translated = kind.new(error.reason, key: error.key, owner: error.owner, token: error.token, others: others)
        translated.acquire = acquire if kind == Indeterminate
        translated
      end
    end
  end

  # Prevents marshalling of objects that refer to this process's connections.
  module ProcessLocal
    def marshal_dump # :nodoc:
      raise TypeError, "a #{self.class} cannot be marshalled; #detach a ticket to get plain data"
    end
  end

  private_constant :Native, :ProcessLocal
end
