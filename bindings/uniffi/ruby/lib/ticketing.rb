# frozen_string_literal: true

require 'ffi'
require 'io/wait'
require 'json'

require_relative 'ticketing/library'
require_relative 'ticketing/errors'
require_relative 'ticketing/waiter'
require_relative 'ticketing/native'
require_relative 'ticketing/direct_hold'
require_relative 'ticketing/grant'
require_relative 'ticketing/key_status'
require_relative 'ticketing/kept'
require_relative 'ticketing/holding'
require_relative 'ticketing/ticket'
require_relative 'ticketing/tickets'
require_relative 'ticketing/fence'
require_relative 'ticketing/fenced_transaction'
require_relative 'ticketing/active_record_support'
require_relative 'ticketing/acquiring'
require_relative 'ticketing/acquire'
require_relative 'ticketing/acquire_all'
require_relative 'ticketing/cancellation'
require_relative 'ticketing/scope'
require_relative 'ticketing/process_exit'
require_relative 'ticketing/elector'
require_relative 'ticketing/broker'

# Client for Ticketing, a distributed lock service with FIFO queues, leases and fencing tokens. Fencing tokens
# let a resource reject writes from a holder whose lease has expired.
#
#   broker = Ticketing.from_env
#   broker.hold('seat:12') do |ticket|
#     puts "acquired, token #{ticket.token}"
#   end
#   broker.close
#
# A Broker is thread-safe. Blocking calls behave like any other IO: other threads run, and timeouts, signals
# and fiber schedulers work.
#
# Timeout.timeout, Thread#raise and Thread#kill interrupt a waiting call. Each such call uses two file descriptors,
# which later calls reuse. If none are free, it polls every 10 ms.
#
# A client keeps working in a forked child (Puma, Unicorn, Resque, Sidekiq, Process.fork), without hooks. Tickets and
# pending acquires stay with the parent, and raise Forked in the child. To hand a lock over, use Ticket#detach and
# Broker#adopt.
#
# If the program has loaded ActiveRecord, every grant clears the caller's query caches, and a call with a block raises
# InvalidInput inside a transaction, except that of a transactional test. Models get FencedTransaction.
# The gem cannot distinguish a test's transaction from your own <tt>transaction(joinable: false)</tt>, so do not lock or
# fence inside that. An +after_commit+ callback runs inside its caller's hold, so it must not lock the same key.
# A waiting call keeps its database connection, so that settings such as +search_path+ stay in effect.
#
# With Ruby 3.1.2 and ffi 1.15, as in Debian 12, any program that calls ffi from a thread can occasionally crash during
# exit ({Ruby bug 19580}[https://github.com/ruby/ruby/pull/7663]).
#
# An argument of the wrong type raises TypeError. Tokens are Integers of up to 64 bits. The client writes a warning to
# standard error if an election has no server, a credential file is unusable, or a lock is left to expire.
module Ticketing
  # Creates a Broker from +TICKETING_SERVERS+ and the other <tt>TICKETING_*</tt> connection variables in ENV. The
  # arguments are the settings of Broker.new that have no variable.
  #
  # Raises InvalidInput, which names the variable, if one is missing, empty, invalid or misspelled.
  def self.from_env(max_pending: nil, only_configured: false, drain_timeout: nil)
    variables = ENV.select { |name, _| name.b.start_with?('TICKETING_') }
    variables = variables.to_h { |name, value| [name.b.force_encoding(Encoding::UTF_8).scrub, value.b] }
    settings = [max_pending && Native.integer('max_pending', max_pending, 32), only_configured,
                Native.seconds('drain_timeout', drain_timeout)]
    Broker.from_native(Native.call { TicketingUniffi::TicketBroker.from_variables(variables, *settings) })
  end

  # Returns the SQL statement that creates the fence table for FencedTransaction#fenced_transaction, in the dialect of
  # an ActiveRecord +connection+. In a migration: <tt>execute Ticketing.fence_schema(connection)</tt>. The table also
  # works when it is loaded from +schema.rb+.
  #
  # Raises InvalidInput for an unsupported database or an invalid +table+ name.
  def self.fence_schema(connection, table: nil)
    Fence.schema(connection, table)
  end

  # Maps any String to a valid key. The result is the same in every language.
  #
  # A valid key is returned unchanged: 1 to 128 bytes of UTF-8 without a space, CR or LF. Any other name becomes
  # a readable prefix followed by a hash.
  def self.key_for(name)
    name = Native.string('name', name)
    is_text = name.valid_encoding? && name.encoding != Encoding::BINARY
    Native.call { TicketingUniffi.key_for_bytes((is_text ? name.encode(Encoding::UTF_8) : name).b) }
  end
end
