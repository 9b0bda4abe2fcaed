# frozen_string_literal: true

module Ticketing
  # Calls into the native library and translates its errors.
  module Native # :nodoc: all
    ERRORS = TicketingUniffi::TicketError.constants.map { |name| TicketingUniffi::TicketError.const_get(name) }.freeze
    OPTION_TYPES = TicketingUniffi.option_types.to_h { |name, type| [name.to_sym, type.to_sym] }.freeze
    DEFER_ALL = { Object => :never }.freeze

    class << self
      # Calls the native library. Native functions never block.
      def call
        yield
      rescue *ERRORS => e
        raise translate(e), cause: nil
      rescue TicketingUniffi::InternalError => e
        raise Internal, e.message, cause: nil
      rescue EncodingError, RangeError, JSON::JSONError => e
        raise InvalidInput, e.message, cause: nil
      end

      # Defers interrupts so that the block can store its result. A lock or queue entry that is not yet
      # assigned to a variable could not be released. Ruby still runs +trap+ handlers.
      def uninterruptible(&block)
        Thread.handle_interrupt(DEFER_ALL, &block)
      end

      # Starts a request by yielding, and blocks until it completes. An interrupt cancels it.
      def request(&start)
        pending = result = nil
        call do
          uninterruptible { pending = start.call }
          Waiter.wait(pending)
        end
        result = response(pending)
      ensure
        pending&.cancel unless result
      end

      # Blocks until the request completes. An interrupt does not cancel it.
      def join(pending, timeout = nil)
        call { Waiter.wait(pending, timeout) }
      end

      # Takes the result of a completed request. An Indeterminate error verifies +acquire+.
      def response(pending, acquire = nil)
        response = call { pending.response }
        response.failed? ? raise_failure(response, acquire) : response
      end

      def raise_failure(response, acquire = nil)
        others = response.others.map { |other| translate(other) }
        error = translate(response.error, others: others, loss_reason: response.loss_reason&.to_sym)
        error.acquire = acquire if error.is_a?(Indeterminate)
        raise error, cause: nil
      end

      # Returns the arguments that are options of the native library, given the +binding+ of a public method.
      def options(method)
        (OPTION_TYPES.keys & method.local_variables).to_h { |name| [name, method.local_variable_get(name)] }
      end

      # Checks the types of +options+, and converts those that are set to the text that the native library reads.
      def option_text(options)
        text = +''
        options.each do |name, value|
          next if value.nil?

          type = OPTION_TYPES[name]
          text << "#{name.name}=#{type == :flag ? !!value : public_send(type, name, value)} "
        end
        text
      end

      # Converts a duration to a Float; nil stays nil. The native library validates the range.
      def seconds(name, value)
        return value if value.nil?
        raise TypeError, "#{name} must be a number of seconds, not #{value.class}" unless value.is_a?(Numeric)

        value.to_f
      end

      # Validates a timeout that Ruby applies. Returns nil for no limit.
      def timeout(value)
        secs = seconds('timeout', value)
        return if secs.nil? || secs.infinite? == 1
        return secs if secs >= 0

        raise InvalidInput, "invalid timeout #{secs}: expected a non-negative number of seconds"
      end

      # The generated code would silently truncate a fraction. With +bits+, the value must be unsigned.
      def integer(name, value, bits = nil)
        raise TypeError, "#{name} must be an Integer, not #{value.class}" unless value.is_a?(Integer)
        return value if bits.nil? || (0...(1 << bits)).cover?(value)

        raise InvalidInput, "invalid #{name} #{value}: expected 0 to 2^#{bits} - 1"
      end

      # The generated code would not name the argument.
      def string(name, value)
        String.try_convert(value) or raise TypeError, "#{name} must be a String, not #{value.class}"
      end

      # Converts a string to UTF-8. The result is a plain String, because a subclass can have its own JSON form.
      def text(name, value)
        text = String.new(string(name, value)).encode!(Encoding::UTF_8)
        text.valid_encoding? ? text : raise(EncodingError)
      rescue EncodingError
        raise InvalidInput, "invalid #{name}: not valid UTF-8", cause: nil
      end

      # Converts a grant, or an Array of grants, to JSON text.
      def grant_json(grant)
        case grant
        when String then text('grant', grant)
        when Hash, Grant then JSON.generate(grant.to_h)
        when Array then "[#{grant.map { |element| grant_json(element) }.join(',')}]"
        else raise TypeError, "grant must be a Grant, its JSON text or Hash, or an Array of these, not #{grant.class}"
        end
      end

      private

      def translate(error, **details)
        kind = Ticketing.const_get(error.class.name.split('::').last)
        kind.new(error.reason, key: error.key, owner: error.owner, token: error.token, **details)
      end
    end
  end

  # Prevents the serialization of objects that refer to this process's connections.
  module ProcessLocal # :nodoc: all
    def marshal_dump # :nodoc:
      raise TypeError, "a #{self.class} cannot be marshalled; #detach a ticket to get plain data"
    end

    # ActiveSupport's default follows the instance variables, which form a cycle.
    def as_json(*) # :nodoc:
      inspect
    end
  end

  private_constant :Native, :ProcessLocal
end
