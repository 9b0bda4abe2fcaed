# frozen_string_literal: true

# Loads the native library, and explains a failure.
module Ticketing
  # The version of this client.
  VERSION = '0.9.0'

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
end
