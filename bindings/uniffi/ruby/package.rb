# frozen_string_literal: true

# Builds the gem: `ruby package.rb [DIRECTORY [LIBRARY [GENERATOR]]]`. Cargo builds whichever is omitted.
# LIBRARY must have its symbol table, from which the generator reads the interface.

require 'fileutils'
require 'rubygems/package'
require 'tmpdir'

HERE = __dir__
ROOT = File.expand_path('../../..', HERE)
directory, library, generator = ARGV.map { |path| File.expand_path(path) }

unless library
  Dir.chdir(ROOT) do
    keep_symbols = 'profile.release.package.ticketing-uniffi.strip="debuginfo"'
    system('cargo', 'build', '--release', '--package', 'ticketing-uniffi', '--config', keep_symbols, exception: true)
    target = ENV.fetch('CARGO_TARGET_DIR', 'target')
    library = Dir[File.expand_path("#{target}/release/libticketing_uniffi.{so,dylib}")].first
  end
end

Dir.mktmpdir do |sources|
  generator ||= %w[cargo run --quiet --package ticketing-uniffi-generator --features generate --]
  system(*generator, library, sources, chdir: ROOT, exception: true)
  FileUtils.cp(File.join(sources, 'ruby/ticketing_uniffi.rb'), File.join(HERE, 'lib/ticketing'))
end
FileUtils.cp(library, File.join(HERE, 'lib/ticketing'))
system('strip', '-S', '-x', File.join(HERE, 'lib/ticketing', File.basename(library)), exception: true)
FileUtils.cp(File.join(ROOT, 'LICENSE'), HERE)

Dir.chdir(HERE) do
  Gem::DefaultUserInteraction.ui = Gem::SilentUI.new
  spec = Gem::Specification.load('ticketing.gemspec')
  packed = File.expand_path(Gem::Package.build(spec, false, true))
  FileUtils.mkdir_p(directory) if directory
  FileUtils.mv(packed, directory) if directory
  puts File.join(directory || HERE, File.basename(packed))
end
