# frozen_string_literal: true

# Runs the tests of the Rails support against the installed gem: `all.rb GEM_DIRECTORY [MINITEST_OPTION…]`.
# The system provides Rails 6.1, and the directory has Rails 7.2. `cargo xtask test active-record` runs this script.

require 'json'
require 'open3'
require 'rbconfig'

CONCURRENCY = 2
VERSIONS = { '6.1' => [], '7.2' => [ARGV.shift || abort('usage: all.rb GEM_DIRECTORY')] }.freeze
ADAPTERS = %w[postgresql mysql2 sqlite3].freeze

# Each file, with the adapters on which it runs.
FILES = { 'test_hold.rb' => %w[postgresql], 'test_fenced_transaction.rb' => ADAPTERS,
          'test_programs.rb' => %w[sqlite3] }.freeze

failed = IO.popen(['python3', File.expand_path('../../../../../tests/support/databases.py', __dir__)], 'r+') do |servers|
  ports = servers.readline
  runs = FILES.flat_map { |file, adapters| [file].product(VERSIONS.keys, adapters) }
  runs = Queue.new(runs).close
  workers = Array.new(CONCURRENCY) do
    Thread.new do
      Enumerator.produce { runs.pop or raise StopIteration }.reject do |file, version, adapter|
        env = { 'GEM_PATH' => (VERSIONS[version] + Gem.path).join(File::PATH_SEPARATOR), 'TEST_RAILS' => version,
                'TEST_ADAPTER' => adapter, 'TEST_PORTS' => ports }
        output, status = Open3.capture2e(env, RbConfig.ruby, File.join(__dir__, file), *ARGV)
        $stdout.write("== #{file} #{version} #{adapter}\n#{output}\n")
        status.success?
      end
    end
  end
  workers.flat_map(&:value)
end
abort "failed: #{failed.map { _1.join(' ') }.join(', ')}" unless failed.empty?
