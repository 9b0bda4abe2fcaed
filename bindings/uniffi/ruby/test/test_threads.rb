# frozen_string_literal: true

require 'openssl'
require 'rbconfig'
require 'tmpdir'

require_relative 'support'

# Threads, interruptions, forks.
class ThreadsTest < Minitest::Test
  include Support

  def test_mutual_exclusion
    address = start_server
    brokers = Array.new(2) { connect(address) }
    counter = 0
    highest = 0
    threads = Array.new(16) do |index|
      Thread.new do
        20.times do
          brokers[index % 2].hold('k', wait: 200) do |ticket|
            seen = counter
            Thread.pass
            counter = seen + 1
            assert_operator ticket.token, :>, highest
            highest = ticket.token
          end
        end
      end
    end
    threads.each(&:join)
    assert_equal 320, counter
  end

  def test_other_threads_run_while_one_waits
    broker = connect
    held = broker.acquire('k')
    waiting = Thread.new { broker.acquire('k', wait: 200).release }
    # This thread makes progress only if the waiter releases the GVL.
    Support.until('the waiter to block') { probe(broker) == 2 }
    assert_predicate waiting, :alive?
    held.release
    waiting.join
  end

  # The least that a fiber scheduler needs for blocks that wait only for locks.
  class Scheduler
    def initialize = @readers = {}
    def fiber(&) = Fiber.new(&).tap(&:resume)
    def block(*) = raise('a fiber blocked on something other than a descriptor')
    alias unblock block
    alias kernel_sleep block

    def io_wait(io, events, _timeout)
      @readers[io] = Fiber.current
      Fiber.yield
      events
    end

    def close
      IO.select(@readers.keys, nil, nil, Support::TIMEOUT_SECS).first.each { @readers.delete(_1).resume } until @readers.empty?
    end
  end

  def test_fibers_of_one_thread_take_turns
    broker = connect
    counter = 0
    Thread.new do
      Fiber.set_scheduler(Scheduler.new)
      20.times do
        # The inner call switches to other fibers between the read and the write.
        Fiber.schedule { broker.hold('k') { counter = counter.then { |seen| broker.hold('inner') { seen + 1 } } } }
      end
    end.join
    assert_equal 20, counter
  end

  def test_interrupted_waiter_leaves_queue
    broker = connect
    held = broker.acquire('k')
    assert_raises(Timeout::Error) { Timeout.timeout(0.3) { broker.acquire('k', wait: 200) } }

    killed = Thread.new { broker.acquire('k', wait: 200) }
    raised = Thread.new { broker.hold('k', wait: 200) { flunk } }
    Support.until('both waiters to queue') { probe(broker) == 3 }
    killed.kill
    raised.raise(IOError, 'enough')
    assert_raises(IOError) { raised.join }
    assert_nil killed.value
    Support.until('both waiters to leave') { probe(broker) == 1 }
    held.release
    broker.try_acquire('k').release
  end

  def test_interrupt_at_any_point_leaks_no_lock
    broker = connect
    [[:hold, 'k'], [:hold, %w[j k]]].each do |call|
      moments = (0..).find do |moment|
        interrupted = Thread.new do
          interrupt_at(moment) { broker.public_send(*call, lease: 250, keep: 250) { nil } }
        end.value
        broker.acquire('k', wait: Support::TIMEOUT_SECS).release
        !interrupted
      rescue Ticketing::Timeout
        flunk "lock leaked by an interrupt at step #{moment} of #{call}"
      end
      assert_operator moments, :>, 10
    end
  end

  def test_descriptors_are_closed_without_gc
    skip 'needs /proc' unless File.directory?('/proc/self/fd')
    broker = connect
    broker.acquire('k').release
    GC.start
    GC.disable
    before = Dir.children('/proc/self/fd').size
    100.times do
      broker.hold('k') { assert_raises(Timeout::Error) { Timeout.timeout(0.001) { broker.acquire('k', wait: 9) } } }
    end
    assert_operator Dir.children('/proc/self/fd').size - before, :<, 10
  ensure
    GC.enable
  end

  def test_signal_interrupts_acquire
    address = start_server
    holder = connect(address)
    holder.acquire('k', lease: 250).detach
    program = child(RbConfig.ruby, '-e', <<~RUBY, address)
      require 'ticketing'
      # Background processes inherit an ignored SIGINT.
      trap('INT', 'DEFAULT')
      broker = Ticketing::Broker.new(ARGV[0])
      broker.wait_ready(60)
      puts 'waiting'
      $stdout.flush
      begin
        broker.acquire('k', wait: 250)
      rescue Interrupt
        puts 'interrupted'
      end
    RUBY
    program.line(/waiting/)
    Support.until('the waiter to block') { probe(holder) == 2 }
    Process.kill('INT', program.pid)
    program.line(/interrupted/)
    assert_predicate program.status, :success?
  end

  def test_program_exits_while_thread_waits
    address = start_server
    holder = connect(address)
    holder.acquire('k', lease: 250).detach
    program = child(RbConfig.ruby, '-e', <<~RUBY, address)
      require 'ticketing'
      broker = Ticketing::Broker.new(ARGV[0])
      broker.wait_ready(60)
      held = broker.acquire('another')
      Thread.new { broker.acquire('k', wait: 250) }
      Thread.pass until broker.begin_acquire('k').place.waiters > 1
      puts 'done'
    RUBY
    program.line(/done/)
    assert_predicate program.status, :success?
  end

  # Writing to the broken connection must not raise SIGPIPE.
  def test_server_crash_under_load_does_not_kill_client
    Dir.mktmpdir do |directory|
      certificate, key = self_signed_certificate(directory)
      3.times do
        server, address = serve('--tls-cert', certificate, '--tls-key', key)
        program = child(RbConfig.ruby, '-e', <<~'RUBY', address, certificate)
          require 'ticketing'
          # Restore the default action, as pipeline tools do. Ruby normally raises EPIPE instead.
          trap('PIPE', 'SYSTEM_DEFAULT')
          broker = Ticketing::Broker.new(ARGV[0], tls: { ca_file: ARGV[1] })
          broker.wait_ready(60)
          threads = Array.new(8) do |number|
            Thread.new do
              loop { broker.hold("k#{number % 4}", wait: 1, lease: 2) { nil } }
            rescue Ticketing::Error
              nil
            end
          end
          $stdout.puts 'loaded'
          $stdout.flush
          threads.each(&:join)
        RUBY
        program.line(/loaded/)
        sleep rand / 2
        server.stop
        assert_predicate program.status, :success?, program.lines.join
      end
    end
  end

  def test_inherited_ticket_raises_forked_and_parent_is_unaffected
    broker = connect
    ticket = broker.acquire('k', lease: 200, keep: 3600)
    acquire = broker.begin_acquire('k', wait: 200)
    Support.until('the waiter to block') { acquire.place.place == 1 }
    reader, writer = IO.pipe
    ended = nil
    pid = fork do
      kinds = [-> { ticket.release }, -> { acquire.ticket }, -> { acquire.cancel }, -> { acquire.place },
               -> { ticket.renew(9) }, -> { ticket.keep(9) }, -> { ticket.kept.lost }].map do |attempt|
        attempt.call
        'nothing'
      rescue Ticketing::Error => e
        e.class.name
      end
      writer.puts kinds.uniq.join(' '), ticket.remaining, ticket.kept.lost?
      writer.close
      broker.close
      # Inherited objects are finalized when the child exits.
    end
    on_teardown { Process.kill('KILL', pid) && Process.wait(pid) unless ended }
    writer.close
    assert_equal "Ticketing::Forked\n0.0\ntrue\n", Timeout.timeout(Support::TIMEOUT_SECS) { reader.read }
    ended = Timeout.timeout(Support::TIMEOUT_SECS) { Process.wait2(pid).last }
    assert_predicate ended, :success?

    assert_operator ticket.remaining, :>, 0
    refute_predicate ticket.kept, :lost?
    assert_equal 1, acquire.place.place
    ticket.release
    acquire.ticket.release
  end

  def test_collected_ticket_is_released_only_at_exit
    address = start_server
    reader, writer = IO.pipe
    program = child(RbConfig.ruby, '-e', <<~'RUBY', address, 3 => reader)
      require 'ticketing'
      # Use a separate stack, because the conservative GC treats stale stack values as references.
      Thread.new do
        broker = Ticketing::Broker.new(ARGV[0])
        broker.acquire('one', lease: 250)
        broker.acquire_all(%w[b a], lease: 250)
        broker.acquire('expiring', lease: 3, keep: 3600)
        broker.acquire('released').release
        broker.acquire('detached', lease: 250).detach && nil
      end.join
      [Ticketing::Holding, TicketingUniffi::Tickets, TicketingUniffi::TicketBroker].each do |type|
        GC.start until ObjectSpace.each_object(type) { nil }.zero?
      end
      broker = Ticketing::Broker.new(ARGV[0], drain_timeout: 3600)
      $tickets = [broker.acquire('referenced', lease: 250), broker.unscoped_hold('hold', lease: 250)]
      warn 'ready'
      IO.new(3).read
    RUBY
    program.line(/^ready/)
    broker = connect(address)
    broker.acquire('expiring').release
    held = -> { %w[one a b referenced detached hold].select { |key| broker.status(key).holders == 1 } }
    assert_equal %w[one a b referenced detached hold], held.call
    writer.close
    assert_predicate Timeout.timeout(Support::TIMEOUT_SECS) { program.status }, :success?, program.lines.join
    assert_equal %w[detached hold], held.call
    assert_equal %w[a expiring one], program.lines.join.scan(/lease of "(\w+)".* garbage-collected/).flatten.sort
  end

  private

  # Writes a self-signed certificate for 127.0.0.1 and its key, and returns their paths.
  def self_signed_certificate(directory)
    key = OpenSSL::PKey::EC.generate('prime256v1')
    certificate = OpenSSL::X509::Certificate.new
    certificate.version = 2
    certificate.serial = 1
    certificate.subject = certificate.issuer = OpenSSL::X509::Name.parse('/CN=127.0.0.1')
    certificate.not_before = Time.now - 3600
    certificate.not_after = Time.now + 86_400
    certificate.public_key = key
    extensions = OpenSSL::X509::ExtensionFactory.new
    certificate.add_extension(extensions.create_extension('subjectAltName', 'IP:127.0.0.1'))
    certificate.sign(key, OpenSSL::Digest.new('SHA256'))
    { 'cert.pem' => certificate, 'key.pem' => key }.map do |name, part|
      path = File.join(directory, name)
      File.write(path, part.to_pem, perm: 0o600)
      path
    end
  end

  # Runs the block and injects an asynchronous exception after +moment+ lines and returns in the gem.
  # Ruby checks for interrupts at each return and branch. Returns whether the exception was injected.
  def interrupt_at(moment)
    steps = 0
    trace = TracePoint.new(:line, :return, :b_return) do |event|
      next unless event.path.start_with?(File.dirname(Ticketing::LIBRARY))
      # The generated code has thousands of lines, and no cleanup of its own.
      next if event.event == :line && event.path.end_with?('ticketing_uniffi.rb')

      steps += 1
      Thread.current.raise(IOError, 'enough') if steps == moment + 1
    end
    trace.enable(target_thread: Thread.current) { yield }
    steps > moment
  rescue IOError
    true
  end

  # Returns the queue position that a new waiter would get.
  def probe(broker)
    acquire = broker.begin_acquire('k', wait: 200)
    place = Support.until('a queue position') { acquire.place.place.nonzero? }
    acquire.cancel
    # The next request could use the other connection and overtake the cancel.
    Support.until('the probe to leave') { acquire.place.place.zero? }
    place
  end
end
