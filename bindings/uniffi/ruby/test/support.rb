# frozen_string_literal: true

require 'minitest/autorun'
require 'timeout'

require 'ticketing'

REPOSITORY = File.expand_path('../../../..', __dir__)

# Where cargo put what it built.
BUILT = ENV.fetch('TICKETING_BIN_DIR') { File.join(REPOSITORY, 'target/debug') }

# To wait for a thread raises what went wrong in it.
Thread.report_on_exception = false

# A child process that ends with its test, and whose lines can be waited for.
class Child
  attr_reader :lines, :pid

  def initialize(*command, **options)
    @output, writer = IO.pipe
    @pid = Process.spawn(*command, in: File::NULL, out: writer, err: writer, **options)
    writer.close
    @lines = []
    @reader = Thread.new { @output.each_line { |line| @lines << line } }
  end

  def line(pattern)
    Support.until("#{pattern.inspect} from a child:\n#{@lines.join}") do
      # Before the look: its last line may come in between.
      ended = !@reader.alive?
      found = @lines.lazy.filter_map { |line| line.match(pattern) }.first
      raise "it ended:\n#{@lines.join}" if found.nil? && ended

      found
    end
  end

  # Waits for its end; its status.
  def status
    @reader.join
    @status ||= Process.wait2(@pid).last
  end

  def stop(signal = 'KILL')
    Process.kill(signal, @pid) unless @status
    status
  rescue Errno::ESRCH
    status
  end
end

# What the tests share: real servers, and waiting for conditions.
module Support
  # Generous: other work may fill the machine.
  PATIENCE_SECS = 60

  def self.until(what)
    deadline = now + PATIENCE_SECS
    loop do
      seen = yield
      return seen if seen
      raise "never came: #{what}" if now > deadline

      sleep 0.01
    end
  end

  def self.now
    Process.clock_gettime(Process::CLOCK_MONOTONIC)
  end

  def self.binary(name)
    File.join(BUILT, name)
  end

  # A server alone: its process and its address.
  def serve(*args, env: {})
    server = child(env, Support.binary('ticketing-server'), '--listen', '127.0.0.1:0', *args)
    [server, server.line(/listening.*?(127\.0\.0\.1:\d+)/)[1]]
  end

  def start_server
    serve.last
  end

  # A cluster of three: its process, and pairs of addresses and process numbers.
  def start_cluster
    cluster = Child.new(Support.binary('ticketing-server'), 'dev', '--nodes', '3')
    # It ends its nodes when it is asked to end, but not when it is killed.
    at_end { cluster.stop('TERM') }
    cluster.line(/Take a lock/)
    cluster.lines.filter_map { |line| line.match(/node \w+ +clients (\S+) .*process (\d+)/) }
           .map { |found| [found[1], Integer(found[2])] }
  end

  def child(*command, **options)
    process = Child.new(*command, **options)
    at_end { process.stop }
    process
  end

  # A broker that is closed at the end; at a server of its own, if no address is given.
  def connect(*addresses, **settings)
    addresses = [start_server] if addresses.empty?
    broker = Ticketing::Broker.new(*addresses, **settings)
    at_end { broker.close }
    broker
  end

  def at_end(&block)
    (@at_end ||= []) << block
  end

  def teardown
    (@at_end ||= []).reverse_each(&:call)
  end
end
