# frozen_string_literal: true

# The Ruby subjects; see ../README.md. Usage: subject.rb block|unscoped|term

require 'ticketing'

CASE = ENV.fetch('CASE')
KEY = ENV.fetch('KEY')
LEASE = Integer(ENV.fetch('LEASE'))
IS_TERM = ARGV.first == 'term'
REPORT = File.open(ENV.fetch('REPORT'), 'a')
BACKGROUND_CASES = %w[failure exit subtask].freeze
BUSY_WORKERS = 8
NOBODY = 65_534

def now
  Process.clock_gettime(Process::CLOCK_REALTIME, :millisecond)
end

def report(event, time = now)
  REPORT.syswrite("#{time} #{event}\n")
end

def report_outcome(event)
  yield
  report "#{event} ok"
rescue StandardError => e
  report "#{event} error #{e.message}"
end

def go?
  File.exist?("#{REPORT.path}.go")
end

def wait_for_go
  sleep 0.01 until go?
end

def connect
  Ticketing.from_env(drain_timeout: CASE == 'sigterm' ? 25 : 1)
end

def unscoped(broker)
  ticket = broker.unscoped_hold(KEY, lease: LEASE)
  Thread.new { wait_for_go || ticket.request_stop } if CASE == 'cancel'
  yield ticket
ensure
  ticket&.release
end

def main_block(broker, cancellation, &)
  return unscoped(broker, &) if ARGV.first == 'unscoped'

  broker.hold(KEY, lease: LEASE, cancellation:, &)
end

def work(ticket)
  loss = ticket.loss_only
  signalled_at = nil
  loop do
    time = now
    signalled_at ||= time if ticket.should_stop?
    is_lost = loss.lost?
    report("step #{is_lost ? 'lost' : signalled_at ? 'stop' : 'held'}", time)
    is_done = case CASE
              when *BACKGROUND_CASES then signalled_at
              when 'cancel', 'sigterm' then signalled_at && time > signalled_at + 1000
              else go?
              end
    break if (is_lost || is_done) && CASE != 'hang'

    CASE == 'busy' ? (nil while now < time + 50) : sleep(0.05)
  end
  report 'done'
end

def fork_child(broker, ticket = nil)
  report 'fork'
  child = fork do
    report 'child held' if ticket && !(ticket.should_stop? && ticket.lost?)
    report_outcome('child') { broker.hold("#{KEY}.#{Process.pid}") { nil } }
  end
  report 'child crashed' unless Process.wait2(child).last.success?
end

# Ruby keeps descriptors 0 to 2 open when their IO objects are closed.
module LibC
  extend FFI::Library
  ffi_lib FFI::Library::LIBC
  attach_function :close, [:int], :int
  attach_function :open, %i[string int], :int
  attach_function :dup2, %i[int int], :int
end

def end_with_background_worker(broker, ticket)
  Thread.new { work(ticket) }
  wait_for_go
  raise 'failed' if CASE == 'failure'

  exit 3 if CASE == 'exit'
  Thread.new { IS_TERM ? ticket.step_down : broker.close }.join
end

# The function of the block or term.
def run(broker, ticket)
  report 'start'
  helpers = []
  case CASE
  when *BACKGROUND_CASES
    return end_with_background_worker(broker, ticket)
  when 'fork'
    helpers << Thread.new { fork_child(broker, ticket) || sleep(0.2) until go? }
  when 'busy'
    helpers = Array.new(BUSY_WORKERS) { Thread.new { work(ticket) } }
  when 'stdio'
    null = LibC.open(File::NULL, File::RDWR)
    3.times { |descriptor| LibC.dup2(null, descriptor) }
    [$stdout, $stderr].each { |stream| stream.syswrite("output\n") }
  when 'privileges'
    Process::GID.change_privilege(NOBODY)
    Process::UID.change_privilege(NOBODY)
    fork_child(broker, ticket)
  end
  work(ticket)
  helpers.each(&:join)
end

terminated = Queue.new
trap('TERM') { terminated.close }

3.times { |descriptor| LibC.close(descriptor) } if CASE == 'stdio'
broker = connect
fork_child(broker) if CASE == 'fork'
cancellation = Ticketing::Cancellation.new
if IS_TERM
  terms = 0
  elector = broker.elector(KEY, 'ruby', lease: LEASE) { |ticket| run(broker, ticket) if (terms += 1) == 1 }.start
else
  Thread.new do
    report_outcome('result') { main_block(broker, cancellation) { |ticket| run(broker, ticket) } }
    report_outcome('again') { (CASE == 'subtask' ? connect : broker).hold("#{KEY}.again") { nil } }
  end
end
if CASE == 'cancel'
  wait_for_go
  IS_TERM ? elector.stop : cancellation.cancel
end
terminated.pop
broker.close
