# frozen_string_literal: true

# Loads the native library, and explains a failure.
module Ticketing
  # The version of this client.
  VERSION = '0.10.0'

  # Path of the native library.
  LIBRARY = File.expand_path("libticketing_uniffi.#{FFI::Platform::LIBSUFFIX}", __dir__)

  begin
    require_relative 'ticketing_uniffi'
  rescue LoadError => e
    raise LoadError, "cannot load the Ticketing native library; install the gem for #{RUBY_PLATFORM}, " \
                     "or build it from source: #{e.message}"
  end

  native = TicketingUniffi.version
  if native != VERSION
    raise LoadError, "version mismatch: ticketing #{VERSION}, native library #{native}; reinstall the gem"
  end

  TicketingUniffi.use_snake_case

  # The native +reserve+ frees the buffer that it replaces. If an interrupt arrives before the generated code has stored
  # the new one, that code frees the old one again. Emptying the old one first turns the double free into a small leak.
  module MovingReserve # :nodoc: all
    def reserve(buffer, additional)
      # With ffi 1.15, `dup` crashes on a struct that a function has returned.
      moved = new
      buffer.members.each { |field| moved[field] = buffer[field] }
      buffer.clear
      super(moved, additional)
    end
  end

  # The generated code copies a string argument through two Arrays of its bytes, which dominates a call with many
  # keys. It has already converted the text to UTF-8.
  module StringCopy # :nodoc: all
    def alloc_from_string(text)
      buffer = alloc(text.bytesize)
      buffer.data.put_bytes(0, text)
      buffer.len = text.bytesize
      buffer
    end
  end
  TicketingUniffi::RustBuffer.singleton_class.prepend(MovingReserve, StringCopy)
  private_constant :MovingReserve, :StringCopy
end
