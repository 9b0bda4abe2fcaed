# One pull request per ecosystem and month for compatible updates.
version: 2
updates:
  - package-ecosystem: cargo
    directories: [/, /protocol/fuzz, /tests/sdk/fencing/rust]
    schedule: { interval: monthly }
    groups:
      cargo: { update-types: [minor, patch] }
  - package-ecosystem: gomod
    directories: ["/bindings/go/**", "/tests/sdk/application/*", "/tests/sdk/lifecycle/go/*", /bench/compare/go]
    schedule: { interval: monthly }
    groups:
      gomod: { update-types: [minor, patch] }
  - package-ecosystem: maven
    directories: [/bindings/java]
    schedule: { interval: monthly }
    groups:
      maven: { update-types: [minor, patch] }
  - package-ecosystem: npm
    directories: [/bindings/node, /tests/sdk/fencing/node, /tests/sdk/frameworks/node, /tests/server/status-page, /examples/shop/express, /examples/checkout/node]
    schedule: { interval: monthly }
    groups:
      npm: { update-types: [minor, patch] }
  - package-ecosystem: pip
    directories: [/bindings/python, /bindings/python/tests/frameworks, /xtask, /tests/server/admin-api, /bench/compare, "/examples/*", /examples/shop/fastapi, /examples/checkout/python]
    schedule: { interval: monthly }
    groups:
      pip: { update-types: [minor, patch] }
  - package-ecosystem: docker
    directories: [/deploy/docker]
    schedule: { interval: monthly }
    groups:
      docker: { update-types: [minor, patch] }
  - package-ecosystem: github-actions
    directories: [/, /.github/actions/toolchains]
    schedule: { interval: monthly }
    groups:
      github-actions: { update-types: [minor, patch] }
