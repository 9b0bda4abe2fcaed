# frozen_string_literal: true

# The application of the Sidekiq worker in test_programs.rb. It appends each event to the file that TEST_EVENTS names.

require_relative 'environment'
require 'active_job'
require 'sidekiq'
require 'ticketing'

ActiveJob::Base.queue_adapter = :sidekiq
ActiveJob::Base.logger = Logger.new(nil)
# Sidekiq 6.4 causes a warning of the redis gem for each job.
Redis.silence_deprecations = true if defined?(Redis)

def events
  File.readlines(ENV.fetch('TEST_EVENTS'), chomp: true)
end

def record(event)
  File.write(ENV.fetch('TEST_EVENTS'), "#{event}\n", mode: 'a')
end

def settle(id)
  record("settled #{id}")
  $broker.hold("account:#{id}", wait: 0) { nil } if id.to_s.start_with?('nested')
end

# Contention must use up neither these attempts nor Sidekiq's.
class ApplicationJob < ActiveJob::Base
  retry_on(StandardError, wait: 1, attempts: 2) { |_job, error| record("gave up: #{error.inspect}") }
end

Manual.load('app/jobs/settle_job.rb')
Manual.load('app/sidekiq/settle_worker.rb')
Manual.load('lib/once_a_day.rb')

# Its first attempt fails.
class NightlyJob < ApplicationJob
  def perform(date)
    once_a_day($broker, 'nightly', date) do
      record('attempt')
      raise IOError if events.count('attempt') == 1
    end
    record('finished')
  end
end

$broker = Ticketing.from_env if Sidekiq.server?
