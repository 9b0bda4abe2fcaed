# frozen_string_literal: true

require 'fileutils'
require 'json'
require 'open3'
require 'tempfile'

require_relative 'support'

# Runs the conformance scenarios shared by all clients. A scripted server dictates the calls and checks both
# the wire traffic and the outcomes. `CONFORMANCE_ONLY=text` selects the cases whose name contains `text`.
class ConformanceTest < Minitest::Test
  SERVER = Support.binary('ticketing-scripted-server')
  TABLE = File.join(REPOSITORY, 'tests/sdk/conformance/scenarios')

  # Each concurrent case gets its own process. Threads would share the GVL in slices of up to 100 ms, which
  # could break the scenarios' upper time bounds.
  CONCURRENCY = 32

  # Cancels a blocking call by interrupting its thread.
  Interruptible = Struct.new(:thread) do
    def cancel
      thread.raise(Ticketing::Cancelled, 'interrupted') unless thread[:entered]
    end
  end

  # The error of a block that a scenario makes fail.
  BlockError = Class.new(StandardError)

  # The objects created by the calls of one case.
  class Session
    def initialize
      @brokers = {}
      @acquires = {}
      @tickets = {}
      @errors = {}
      @blocks = {}
      @watches = {}
      @electors = {}
      # The native library writes to the descriptor. Each case has its own process.
      @log = Tempfile.new
      @stderr = $stderr.dup
      $stderr.reopen(@log)
    end

    # Starts a call and returns a lambda that waits for its outcome.
    def call(call)
      broker = @brokers[call['broker']]
      case call['call']
      when 'broker'
        @brokers[call['broker']] = open(call)
        -> { { kind: 'done' } }
      when 'acquire', 'acquire_all', 'campaign' then call['block'] ? start_block(broker, call) : acquire(broker, call)
      # This has no non-blocking form in Ruby, so it runs in the lambda. It never queues.
      when 'try_acquire' then -> { outcome(call) { broker.try_acquire(key(call), **acquire_options(call)) } }
      when 'adopt'
        -> { outcome(call) { broker.adopt(call['grant'], **{ lease: seconds(call['lease']) }.compact) } }
      when 'exit'
        thread, finish = @blocks.delete(call['of'])
        finish.close
        -> { { kind: thread&.join ? 'released' : 'done' } }
      when 'fail'
        thread, finish = @blocks.delete(call['of'])
        finish << BlockError
        -> { thread.join && { kind: 'released' } }
      when 'logged'
        lambda do
          sleep 0.01 until File.read(@log.path).include?(call['text'])
          { kind: 'done' }
        end
      when 'elector' then start_elector(broker, call)
      when 'term'
        lambda do
          ticket, finish = @electors.fetch(call['of']).last.pop
          @blocks[call['id']] = [nil, finish]
          store(call, ticket)
        end
      when 'stop' then -> { @electors.fetch(call['of']).first.stop || { kind: 'done' } }
      when 'key_for' then -> { { kind: 'key', key: Ticketing.key_for(call['name']) } }
      when 'cancel'
        @acquires.fetch(call['of']).cancel
        -> { { kind: 'done' } }
      when 'place'
        acquire = @acquires.fetch(call['of'])
        -> { { kind: 'place', **acquire.place.to_h } }
      when 'set_limit'
        acquire = @acquires.fetch(call['of'])
        -> { { kind: 'place', **acquire.set_limit(call['limit']).to_h } }
      when 'status'
        lambda do
          status = broker.status(key(call))
          { kind: 'status', holders: status.holders, waiters: status.waiters, **leader_fields(status.leader) }
        end
      when 'leader' then -> { { kind: 'leader', **leader_fields(broker.leader(key(call))) } }
      when 'watch' then start_watch(broker, call)
      when 'next'
        thread, requests, results = @watches.fetch(call['of'])
        @acquires[call['id']] = Interruptible.new(thread)
        requests << true
        -> { results.pop || thread.value }
      when 'release'
        ticket = @tickets.fetch(call['of'])
        -> { ticket.release && nil || { kind: 'released' } }
      when 'release_token'
        -> { broker.release(key(call), Integer(call['token'])) && nil || { kind: 'released' } }
      when 'drop'
        @tickets[call['of']]&.discard
        -> { { kind: 'done' } }
      when 'detach'
        json = JSON.generate(@tickets.fetch(call['of']).detach)
        -> { { kind: 'done', json: json } }
      when 'remaining'
        remaining_ms = @tickets.fetch(call['of']).remaining * 1000
        -> { { kind: 'remaining', remaining_ms: remaining_ms } }
      when 'renew'
        ticket = @tickets.fetch(call['of'])
        -> { ticket.renew(seconds(call['lease'])) && nil || { kind: 'renewed' } }
      when 'keep'
        @tickets.fetch(call['of']).keep(seconds(call['up_to']))
        -> { { kind: 'done' } }
      when 'lost'
        kept = @tickets.fetch(call['of']).monitor
        kept = kept.loss_only if call['loss_only']
        -> { kept.lost ? { kind: 'lost', reason: kept.reason } : { kind: 'ended' } }
      when 'verify'
        error = @errors.fetch(call['of'])
        lambda do
          ticket = error.verify(seconds(call['timeout']))
          ticket ? store(call, ticket) : { kind: 'not_acquired' }
        end
      when 'wait_ready'
        -> { broker.wait_ready(seconds(call['timeout'])) && nil || { kind: 'ready' } }
      when 'connections'
        statuses = broker.connections.map { |status| status.to_h.except(:domain).merge(node: status.node&.to_s) }
        -> { { kind: 'connections', connections: statuses } }
      when 'close'
        -> { broker.close && nil || { kind: 'done' } }
      else raise "unknown call: #{call['call']}"
      end
    end

    def close
      @blocks.each_value { |_, finish| finish.close }
      @brokers.each_value.map { |broker| Thread.new { broker.close } }.each(&:join)
      @stderr.write(File.read(@log.path))
      @log.close!
    end

    private

    def open(call)
      tls = call['tls'] && {
        ca_file: call['tls']['ca_file'], ca_pem: call['tls']['ca_pem'], server_name: call['tls']['server_name'],
        cert_file: call['tls']['cert_file'], key_file: call['tls']['key_file'],
        dangerously_accept_any_certificate: call['tls']['verify'] == false
      }
      Ticketing::Broker.new(*call['addresses'], secret: call['secret'], tls: tls,
                                                expect_domain: call['expect_domain'], max_pending: call['max_pending'],
                                                only_configured: call['only_configured'] == true,
                                                client_name: call['client_name'],
                                                drain_timeout: seconds(call['drain_timeout']))
    end

    def acquire(broker, call)
      acquire = broker.public_send("begin_#{call['call']}", target(call), **acquire_options(call))
      @acquires[call['id']] = acquire
      -> { outcome(call) { call['keys'] ? acquire.tickets : acquire.ticket } }
    end

    # Holds the lock in a block, on its own thread, until `exit`.
    def start_block(broker, call)
      entered = Queue.new
      finish = Queue.new
      thread = Thread.new do
        args = [target(call), call['value']].compact
        method, options = block_form(call)
        work = lambda do |held|
          Thread.current[:entered] = true
          entered << held
          finish.pop&.then { |error| raise error }
        end
        options.merge!(acquire_options(call))
        next plain_block(broker, method, args, options, work) unless call['hold'] || method == 'campaign'
        next broker.public_send(method, *args, **options, &work) unless call['unscoped']

        Thread.new(broker.unscoped_hold(*args, **options).tap(&work), &:release).join
      ensure
        entered.close
      end
      @blocks[call['id']] = [thread, finish]
      @acquires[call['id']] = Interruptible.new(thread)
      -> { outcome(call) { entered.pop || thread.value } }
    end

    def block_form(call)
      options = { keep: seconds(call['keep']) }.compact
      return [call['call'], options] unless call['hold']

      [call['try'] ? :try_hold : :hold, options]
    end

    # Only `campaign` and `adopt` run a block on a plain ticket, so this uses their implementation.
    def plain_block(broker, method, args, options, work)
      Ticketing.const_get(:Scope).hold(work) { broker.public_send("begin_#{method}", *args, **options) }
    end

    # The block runs until `exit`.
    def start_elector(broker, call)
      terms = Queue.new
      elector = broker.elector(key(call), call['value'], lease: seconds(call['lease'])) do |ticket|
        terms << [ticket, finish = Queue.new]
        finish.pop
      end
      @electors[call['id']] = [elector.start, terms]
      -> { { kind: 'done' } }
    end

    # An Enumerator can only be advanced by one thread, so each watch has its own.
    def start_watch(broker, call)
      leaders = broker.watch(key(call))
      requests = Queue.new
      results = Queue.new
      thread = Thread.new do
        results << { kind: 'leader', **leader_fields(leaders.next) } while requests.pop
      ensure
        results.close
      end
      @watches[call['id']] = [thread, requests, results]
      -> { { kind: 'done' } }
    end

    def leader_fields(leader)
      leader ? { token: leader.token.to_s, value: leader.value } : {}
    end

    def target(call)
      call['keys'] || key(call)
    end

    def acquire_options(call)
      durations = %w[wait lease min_remaining hold_at_least deadline].to_h { |name| [name.to_sym, seconds(call[name])] }
      durations.merge(shared: call['shared'], limit: call['limit'], resolve: call['resolve']).compact
    end

    def outcome(call)
      ticket = yield
      call['try'] && ticket.nil? ? { kind: 'skipped' } : store(call, ticket)
    rescue Ticketing::Error => e
      @errors[call['id']] = e
      raise
    end

    def store(call, ticket)
      @tickets[call['id']] = ticket
      about = { domain: ticket.domain, remaining_ms: ticket.remaining * 1000 }
      if ticket.is_a?(Ticketing::Tickets)
        { kind: 'tickets', tokens: ticket.tokens.map { |key, token| [key, token.to_s] }, **about }
      else
        { kind: 'ticket', token: ticket.token.to_s, owner: ticket.owner.to_s, generation: ticket.generation.to_s,
          slot: ticket.slot, **about }
      end
    end

    def key(call)
      call['key_hex'] ? [call['key_hex']].pack('H*').force_encoding(Encoding::UTF_8) : call['key']
    end

    def seconds(text)
      case text
      when nil then nil
      when 'nan' then Float::NAN
      when 'inf' then Float::INFINITY
      else Float(text)
      end
    end
  end

  def test_all_scenarios_pass
    list, status = Open3.capture2(SERVER, 'list', TABLE)
    assert status.success?
    cases = list.lines(chomp: true).select { |name| name.include?(ENV.fetch('CONFORMANCE_ONLY', '')) }
    verdicts = run_all(cases)

    directory = File.join(BIN_DIR, '../conformance')
    FileUtils.mkdir_p(directory)
    file = File.join(directory, 'ruby.jsonl')
    File.write(file, cases.map { |name| "#{{ case: name, **verdicts[name].slice(:end, :why) }.to_json}\n" }.join)
    system(SERVER, 'report', file)

    failed = cases.select { |name| verdicts[name][:end] == 'failed' }
    failed.each { |name| puts ["#{name}: #{verdicts[name][:why]}", *verdicts[name][:record]].join("\n  ") }
    assert_empty failed
  end

  private

  def run_all(cases)
    queue = Queue.new(cases).close
    verdicts = {}
    workers = Array.new(CONCURRENCY) do
      Thread.new do
        while (name = queue.pop)
          verdicts[name] = in_a_process { play(name) }
        end
      end
    end
    workers.each(&:join)
    verdicts
  end

  # Runs the block in a forked process and returns its result.
  def in_a_process
    reader, writer = IO.pipe(binmode: true)
    pid = fork do
      reader.close
      writer.write(Marshal.dump(yield))
      writer.close
      exit!(0)
    end
    writer.close
    Marshal.load(reader.read).tap { Process.wait(pid) }
  end

  # Runs one case and returns its verdict.
  def play(name)
    verdict = { end: 'failed', why: 'the scripted server exited without a verdict' }
    session = Session.new
    Open3.popen2(SERVER, 'play', TABLE, name) do |input, output, _|
      output.each_line do |line|
        call = JSON.parse(line)
        break verdict = call.transform_keys(&:to_sym) if call['end']

        answer(call, session, input)
      end
      session.close
    end
    verdict
  end

  def answer(call, session, input)
    start = Support.now
    report_outcome = lambda do |outcome|
      reply = { id: call['id'], elapsed_ms: (Support.now - start) * 1000, **outcome }
      input.write("#{reply.to_json}\n")
    rescue Errno::EPIPE, IOError
      # The server stops reading after its verdict.
    end
    waiting = session.call(call)
    Thread.new { report_outcome.call(capture_errors { waiting.call }) }
  rescue Ticketing::Error => e
    report_outcome.call(capture_errors { raise e })
  end

  def capture_errors
    yield
  rescue Ticketing::Error => e
    others = e.others.map { |other| other.token.to_s }
    { kind: e.kind, message: e.message, transient: e.transient?, owner: e.owner&.to_s, token: e.token&.to_s,
      reason: e.loss_reason, others: (others unless others.empty?) }
  rescue BlockError
    { kind: 'block_error' }
  rescue StandardError => e
    warn e.full_message
    { kind: 'failed' }
  end
end
