name: Bug report
description: An incorrect result, a crash, a misleading message or incorrect documentation
body:
  - type: markdown
    attributes:
      value: >
        Report mutual exclusion violations, non-increasing tokens and authentication bypasses
        privately, as described in [SECURITY.md](../blob/main/SECURITY.md).
  - type: textarea
    id: happened
    attributes:
      label: What happened, and what did you expect?
      description: A minimal reproduction, and the exact message.
    validations:
      required: true
  - type: textarea
    id: versions
    attributes:
      label: Versions
      description: "`ticketing-server --version`, the client's language and version, the operating system; standalone or cluster."
    validations:
      required: true
  - type: textarea
    id: log
    attributes:
      label: The server's log around that time
      render: text
