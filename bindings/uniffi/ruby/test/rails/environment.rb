# frozen_string_literal: true

# Selects the version of Rails that all.rb has chosen, and loads the manual's examples. Child processes use it too.

%w[activerecord activejob].each { |name| gem name, "~> #{ENV.fetch('TEST_RAILS')}.0" }

# ActiveSupport 6.1 uses Logger without requiring it.
require 'logger'

# The manual's examples that are files of a Rails application. Each starts with its path in a comment.
module Manual
  PAGES = %w[../../../../../docs/sdks/ruby.md ../../reference.md].map { File.expand_path(_1, __dir__) }.freeze

  def self.load(path)
    blocks = PAGES.flat_map { File.read(_1, encoding: 'UTF-8').scan(/^```ruby\n(.*?)^```/m).flatten }
    source = blocks.find { _1.start_with?("# #{path}") } or raise "the manual has no example #{path}"
    eval(source, TOPLEVEL_BINDING, path) # rubocop:disable Security/Eval
  end
end
