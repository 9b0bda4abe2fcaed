# frozen_string_literal: true

module Ticketing
  # Runs the core's guard on an ActiveRecord connection. The core chooses each statement, and decides the verdict.
  module Fence # :nodoc: all
    DIALECTS = { 'PostgreSQL' => 'postgresql', 'PostGIS' => 'postgresql', 'Mysql2' => 'mysql', 'Trilogy' => 'mysql',
                 'SQLite' => 'sqlite' }.freeze
    REJECTIONS = { 'stale_token' => StaleToken, 'foreign_domain' => ForeignDomain, 'unusable_fence' => UnusableFence,
                   'no_transaction' => NoTransaction }.freeze

    class << self
      def schema(connection, table)
        call(:fence_schema, target(connection, table)).fetch('sql')
      end

      # Converts a ticket or a grant, or an Array of these, to the +locks+ of the core's request.
      def locks(ticket)
        case ticket
        when Ticket, Grant
          lock = { key: ticket.key, token: ticket.token.to_s, domain: ticket.domain }
          lock.update(generation: ticket.generation.to_s, slot: ticket.slot, limit: ticket.limit) if ticket.limit > 1
          [lock]
        when Tickets then ticket.tokens.map { |key, token| { key:, token: token.to_s, domain: ticket.domain } }
        when Array then ticket.flat_map { |element| locks(element) }
        else raise TypeError, "ticket must be a Ticket, Tickets or Grant, or an Array of these, not #{ticket.class}"
        end
      end

      # Raises unless every lock passes its fence. The caller has opened the transaction, and must then roll it back.
      def guard(connection, locks, table)
        request = { **target(connection, table), in_transaction: true, locks:, responses: [] }
        # PostgreSQL takes longer to plan the statements than to run them. An application whose pooler cannot prepare
        # statements has turned this setting off.
        is_prepared = request[:dialect] == 'postgresql' && connection.prepared_statements
        request[:placeholder] = is_prepared ? '$1' : '?'
        failure = nil
        while (step = call(:fence_step, request))['step'] == 'execute'
          request[:responses] << begin
            result = is_prepared ? execute_prepared(connection, step) : execute(connection, step)
            result.rows.first.to_a.map { |column| column&.to_s }
          rescue ::ActiveRecord::ActiveRecordError => e
            failure ||= e
            e.message.dup.force_encoding(Encoding::UTF_8).scrub
          end
        end
        return if step['step'] == 'accept'
        raise failure if step['step'] == 'fail'

        raise REJECTIONS.fetch(step['reason']).new(step['message'], key: step['key'], token: Integer(step['token']))
      end

      private

      def target(connection, table)
        name = connection.adapter_name
        table = table.name if table.is_a?(Symbol)
        { dialect: DIALECTS.fetch(name, name), table: (Native.text('table', table) unless table.nil?) }
      end

      def call(function, request)
        step = JSON.parse(Native.call { TicketingUniffi.public_send(function, JSON.generate(request)) })
        step['step'] == 'invalid' ? raise(InvalidInput, step['message']) : step
      end

      def execute_prepared(connection, step)
        values = step['parameters'].map { |parameter| parameter['value'] }
        connection.exec_query(step['sql'], 'Ticketing', values, prepare: true)
      end

      # The parameters are quoted, because the adapters ignore bound values unless +prepared_statements+ is on.
      def execute(connection, step)
        literals = step['parameters'].map { |parameter| quote(connection, parameter) }
        connection.exec_query(step['sql'].gsub('?') { literals.shift }, 'Ticketing')
      end

      def quote(connection, parameter)
        value = parameter['value']
        return "x'#{value.unpack1('H*')}'" if parameter['binary']

        # A NUL would end the statement. Only SQLite receives keys that contain one as text.
        connection.quote(value).gsub("\0", "' || char(0) || '")
      end
    end
  end

  private_constant :Fence
end
