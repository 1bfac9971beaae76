name: Bug report
description: skep does something wrong
labels: [bug]
body:
  - type: markdown
    attributes:
      value: >-
        Report a vulnerability privately, as SECURITY.md describes. Remove passwords, tokens and keys from what you
        paste.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
      description: Say first if data was lost or a site is down.
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: Commands and their output
      description: Include the exit code, and the smallest Compose file that shows the problem.
      render: console
    validations:
      required: true
  - type: textarea
    id: version
    attributes:
      label: Output of `skep version`, `skep node ls` and `skep doctor`
      render: console
    validations:
      required: true
  - type: textarea
    id: servers
    attributes:
      label: Servers
      description: Distribution, provider and firewall, and whether Docker is installed too.
  - type: textarea
    id: log
    attributes:
      label: Log of the daemon
      description: The lines around the problem, from `journalctl -u skep`.
      render: text
