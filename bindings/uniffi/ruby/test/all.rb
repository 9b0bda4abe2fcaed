# frozen_string_literal: true

# Runs all tests against the installed gem. `cargo xtask test` installs it.
#
# Most tests wait for a lease or a timeout, so the files run concurrently. Each has its own process, because
# some tests hold the GVL, disable the garbage collector or count file descriptors.

require 'open3'
require 'rbconfig'

CONCURRENCY = 4

files = Queue.new(Dir[File.join(__dir__, 'test_*.rb')].sort).close
workers = Array.new(CONCURRENCY) do
  Thread.new do
    failed = []
    while (file = files.pop)
      output, status = Open3.capture2e(RbConfig.ruby, file, *ARGV)
      $stdout.write("== #{File.basename(file)}
#{output}
")
      failed << File.basename(file) unless status.success?
    end
    failed
  end
end
failed = workers.flat_map(&:value)
abort "failed: #{failed.join(', ')}" unless failed.empty?
