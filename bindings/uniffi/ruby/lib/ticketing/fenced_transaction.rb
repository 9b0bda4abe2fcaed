# frozen_string_literal: true

module Ticketing
  # A class method of every ActiveRecord model. It needs no +require+.
  module FencedTransaction
    # Opens a transaction on this model's database, checks the fencing tokens of +ticket+, and then runs the block.
    # Returns the block's value. Supports PostgreSQL, MySQL, MariaDB and SQLite.
    #
    #   broker.hold("account:#{id}") do |ticket|
    #     Account.fenced_transaction(ticket) { Account.find(id).increment!(:balance) }
    #   end
    #
    # +ticket+ is a Ticket, Tickets or Grant, or an Array of these. +table+ names the fence table, as +name+ or
    # <tt>schema.name</tt> (default: +ticketing_fence+); Ticketing.fence_schema creates it.
    #
    # The block's queries are not served from an earlier query cache, but a record that was loaded before the call can
    # be outdated, so reload it inside the block. That discards unsaved changes, so assign attributes afterwards.
    #
    # Raises a FencingError if the guard rejects the ticket, and InvalidInput inside another transaction on this
    # database, except that of a transactional test. The block does not run in either case. Database errors pass
    # through, such as ActiveRecord::LockWaitTimeout behind a paused holder.
    #
    # Before version 0.4 of the timeout gem, Timeout.timeout ends a block with +throw+, after which ActiveRecord commits
    # the block's writes so far, as in any transaction. Pass it an exception class to roll them back.
    def fenced_transaction(ticket, table: nil)
      raise ArgumentError, 'fenced_transaction requires a block' unless block_given?

      locks = Fence.locks(ticket)
      connection_pool.with_connection do |connection|
        if ActiveRecordSupport.in_transaction?(connection)
          raise InvalidInput, 'fenced_transaction was called inside another transaction, which could commit after a ' \
                              'rejection: make it the outermost transaction, and pass all tickets in one Array'
        end

        # Without `requires_new`, a thread of a transactional test could join the transaction of another thread.
        connection.transaction(requires_new: true) do
          Fence.guard(connection, locks, table)
          # The guard may have waited for the commit of the previous holder.
          ActiveRecordSupport.clear_query_caches
          yield
        end
      end
    end
  end
end
