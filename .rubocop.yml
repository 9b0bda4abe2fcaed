# `cargo xtask test lint` runs only the Lint department.
AllCops:
  TargetRubyVersion: 3.1
  NewCops: disable
  SuggestExtensions: false
  # Generated.
  Exclude: ['**/ticketing_uniffi.rb']

# Minitest's assertions take no parentheses.
Lint/AmbiguousBlockAssociation:
  Exclude: ['**/test/*']
