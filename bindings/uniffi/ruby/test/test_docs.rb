# frozen_string_literal: true

require 'rbconfig'
require 'tempfile'

require_relative 'support'

# Runs every Ruby example in the documentation.
class DocsTest < Minitest::Test
  include Support

  PAGES = %w[docs/sdks/ruby.md bindings/uniffi/ruby/README.md bindings/uniffi/ruby/reference.md].freeze

  PAGES.each do |page|
    define_method("test_the_examples_of_#{page.tr('^a-z', '_')}_run") do
      # An example that starts with its file name is part of a Rails application, and the tests in rails/ run it.
      sources = text(page).scan(/^```ruby\n(.*?)^```/m).flatten.grep_v(/\A# \S+\.rb$/)
      refute_empty sources
      address = start_server
      sources.each do |source|
        file = Tempfile.new(['example', '.rb'])
        file.write("$stdout.sync = true\n", source.gsub(/[\w.-]+:5225/, address))
        file.flush
        env = { 'TICKETING_SERVERS' => address }
        program = child(env, RbConfig.ruby, file.path)
        assert_stops_gracefully(program, address) if source.include?('exporting the next page')
        assert_predicate program.status, :success?, "#{source}\n#{program.lines.join}"
        assert_match(/acquired, token \d+/, program.lines.join) if source.include?('acquired, token')
      end
    end
  end

  def test_the_documentation_names_every_kind_of_error
    page = text('docs/reference/errors.md')
    TicketingUniffi::TicketError.constants.each do |name|
      assert_match(/^\| `#{Ticketing.const_get(name).new.kind}` \|.* \| `#{name}`/, page)
    end
  end

  def test_the_version_is_that_of_the_workspace
    version = text('Cargo.toml')[/^\[workspace\.package\]\nversion = "(.+)"$/, 1]
    assert_equal [version, version], [Ticketing::VERSION, Gem::Specification.find_by_path('ticketing').version.to_s]
  end

  def test_the_gem_is_the_one_that_was_installed
    home = File.realpath(ENV.fetch('GEM_HOME'))
    assert Gem::Specification.find_by_path('ticketing').full_gem_path.start_with?(home)
    refute home.start_with?(File.join(REPOSITORY, 'bindings'))
  end

  private

  def assert_stops_gracefully(program, address)
    program.line(/exporting the next page/)
    Process.kill('TERM', program.pid)
    program.line(/saving the progress/)
    program.status
    assert connect(address).try_hold('export') { true }, 'the lock was not released'
  end

  def text(page)
    File.read(File.join(REPOSITORY, page))
  end
end
