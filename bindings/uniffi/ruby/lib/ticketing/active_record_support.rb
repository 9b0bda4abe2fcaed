# frozen_string_literal: true

module Ticketing
  # Prevents the two ways in which ActiveRecord loses updates under a lock: its query cache returns rows from before
  # the grant, and an enclosing transaction commits after the release.
  #
  # It never loads ActiveRecord, and never checks out or releases a connection.
  module ActiveRecordSupport # :nodoc: all
    @is_attached = false
    @base = nil

    class << self
      # ActiveRecord::Base, once the program has loaded it.
      attr_writer :base

      # Registers for the loading of ActiveRecord::Base, and returns whether it is loaded. Every acquire repeats this,
      # because a program can require ActiveRecord after this gem.
      def attach
        if !@is_attached && defined?(::ActiveSupport.on_load)
          ::ActiveSupport.on_load(:active_record) { ActiveRecordSupport.base = extend(FencedTransaction) }
          @is_attached = true
        end
        !@base.nil?
      end

      # Raises if the caller has an open transaction on any database.
      def reject_open_transaction
        if_usable do
          each_connection do |connection|
            next unless in_transaction?(connection)

            raise InvalidInput, 'the block would release its lock before the open transaction commits: acquire the ' \
                                'lock first, and start the transaction inside the block. Model callbacks such as ' \
                                'before_save run inside a transaction, so lock around the call of save'
          end
        end
      end

      def clear_query_caches
        if_usable do
          @base.clear_query_caches_for_current_thread
          # Outside Rails, the legacy mode of ActiveRecord 6.1 omits the default handler from that call.
          each_connection(&:clear_query_cache) if legacy_connection_handling?
        end
      end

      # Whether a transaction other than that of a transactional test is open.
      #
      # ActiveRecord has no public API for this: a test's transaction differs only in that it is not joinable. The
      # threads of such a test share one connection, and each holds its lock during a transaction. A transaction
      # that is still open under that lock is therefore the caller's own.
      def in_transaction?(connection)
        connection.lock.synchronize { connection.current_transaction.joinable? }
      end

      private

      # Yields if ActiveRecord is loaded. A signal handler can use the client but not ActiveRecord, which needs mutexes.
      def if_usable
        yield if attach && can_lock?
      end

      def can_lock?
        Mutex.new.synchronize { true }
      rescue ThreadError
        false
      end

      # Yields the connections that the caller has checked out.
      def each_connection(&block)
        pools.each { |pool| pool.with_connection(&block) if pool.active_connection? }
      end

      def pools
        handler = @base.connection_handler
        version = ::ActiveRecord::VERSION
        return handler.connection_pool_list(:all) if ([version::MAJOR, version::MINOR] <=> [7, 1]) >= 0

        handlers = legacy_connection_handling? ? [handler] | @base.connection_handlers.values : [handler]
        handlers.flat_map(&:all_connection_pools)
      end

      # In this mode, each role has its own handler. The setting moved in 7.0, and was removed in 7.1.
      def legacy_connection_handling?
        settings = ::ActiveRecord::VERSION::MAJOR < 7 ? @base : ::ActiveRecord
        settings.respond_to?(:legacy_connection_handling) && settings.legacy_connection_handling
      end
    end

    attach
  end

  private_constant :ActiveRecordSupport
end
