# frozen_string_literal: true

# Builds the gem: `ruby package.rb [DIRECTORY [LIBRARY]]`. Without LIBRARY, cargo builds the library.

require 'fileutils'
require 'rubygems/package'

HERE = __dir__
ROOT = File.expand_path('../../..', HERE)
directory, library = ARGV
directory &&= File.expand_path(directory)

unless library
  Dir.chdir(ROOT) do
    system('cargo', 'build', '--release', '--package', 'ticketing-uniffi', exception: true)
    target = ENV.fetch('CARGO_TARGET_DIR', 'target')
    library = Dir[File.expand_path("#{target}/release/libticketing_uniffi.{so,dylib}")].first
  end
end

FileUtils.cp(library, File.join(HERE, 'lib/ticketing'))
# A prebuilt library may contain debug information, which triples its size.
system('strip', '-S', File.join(HERE, 'lib/ticketing', File.basename(library)), exception: true)
FileUtils.cp(File.join(HERE, '../generated/ruby/ticketing_uniffi.rb'), File.join(HERE, 'lib/ticketing'))
FileUtils.cp(File.join(ROOT, 'LICENSE'), HERE)

Dir.chdir(HERE) do
  Gem::DefaultUserInteraction.ui = Gem::SilentUI.new
  spec = Gem::Specification.load('ticketing.gemspec')
  packed = File.expand_path(Gem::Package.build(spec, false, true))
  FileUtils.mkdir_p(directory) if directory
  FileUtils.mv(packed, directory) if directory
  puts File.join(directory || HERE, File.basename(packed))
end
