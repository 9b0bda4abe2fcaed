openapi: 3.1.1

info:
  title: Admin API of the Ticketing server
  version: "1"
  summary: Health, status, metrics and held locks
  license:
    name: MIT
    identifier: MIT
  description: |
    A server provides this API if it is started with `--admin ADDR`. The address must be loopback,
    unless `--admin-allow-remote` is set.

    **Access.** Any caller that reaches the address can use `/healthz`, `/readyz`, `/leaderz`, `/status` and
    `/metrics`. All other routes accept only local callers whose `host` header is `localhost` or an
    IP address, and otherwise return 403. For remote access, use a tunnel:
    `ssh -L 9225:127.0.0.1:9225 HOST`.

    If the server has a client secret, those routes also require the password that `ticketing admin-password`
    prints, and otherwise return 401. It is the SHA-256 hash, in lowercase hexadecimal, of
    `ticketing admin password:` followed by the secret.

    `--admin-secret-file` replaces these rules: an authenticated caller can use every route from any address.
    Unauthenticated requests get 401, except on `/healthz`, `/readyz` and `/leaderz`.

    A tenant's admin credential can use only the routes tagged `locks`. Lists contain only the keys that it
    may observe, and are filtered before paging. Other routes, and keys without the required right, return 403.

    **Mutations** require the `ticketing-operator` header, which a cross-site page cannot make a browser
    send. A mutation runs to completion even if the caller disconnects, and the server logs its start
    and outcome. At most 256 run at a time; more are rejected with 503.

    **Fencing domain.** Responses to an authenticated caller have the header `ticketing-domain`, including errors,
    except on `/healthz`, `/readyz` and `/leaderz`. A node that is not an active member omits it.

    **Limits.** A request of more than 32 KiB gets 413, 414 or 431. A caller's concurrent requests are queued, and
    get 429 if other callers need their connections. Such a request was not started.

    **Reads of locks** are linearizable: the leader responds only after a quorum has committed everything
    that the read saw. In a list this holds for each lock, but the list is not an atomic snapshot.

    **64-bit numbers** (tokens and owners) are strings, because many JSON parsers round them.

    **Errors** are one line of plain text with the cause.

    Later releases may add fields to objects. Ignore unknown fields.

servers:
  - url: http://127.0.0.1:9225

# Authentication is required only with a client secret or `--admin-secret-file`.
security:
  - {}
  - secret: []

tags:
  - name: health
    description: For supervisors, load balancers and monitoring
  - name: locks
    description: Holders, waiters, history and forced release
  - name: cluster
    description: Cluster management
  - name: status page
    description: For browsers

paths:
  /healthz:
    get:
      operationId: getHealth
      tags: [health]
      summary: Liveness check
      responses:
        "200":
          description: The process is running.
          content:
            text/plain:
              schema: { type: string, const: "ok\n" }
              example: "ok\n"

  /readyz:
    get:
      operationId: getReadiness
      tags: [health]
      summary: Readiness check
      responses:
        "200":
          description: This server grants locks, or another node of its cluster does.
          content:
            text/plain:
              schema: { type: string, const: "ready\n" }
              example: "ready\n"
        "503":
          description: No server grants locks, this node is not a voter yet, or its disk is stalled. The body gives the cause.
          content:
            text/plain:
              schema: { type: string, pattern: "^not ready: " }
              example: "not ready: no leader is known\n"

  /leaderz:
    get:
      operationId: getLeadership
      tags: [health]
      summary: Leader check for load balancers
      responses:
        "200":
          description: This server grants locks, as a leader with a quorum or as a standalone server.
          content:
            text/plain:
              schema: { type: string, const: "leader\n" }
              example: "leader\n"
        "503":
          description: This server does not grant locks. The body gives the cause.
          content:
            text/plain:
              schema: { type: string, pattern: "^not leader: " }
              example: "not leader: another node is the leader\n"

  /status:
    get:
      operationId: getStatus
      tags: [health]
      summary: Server and cluster status
      responses:
        "200":
          description: The current status. It contains no keys.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Status" }
              example:
                version: 0.6.0
                mode: cluster
                ready: true
                obstacle: null
                degraded: []
                log_regressions: 0
                warnings: [The certificate of --tls-cert expires in 6 days]
                uptime_seconds: 86400
                domain: 19651f479546140ec1b48bff0ff7e75f
                cluster:
                  slot: a
                  role: leader
                  serving: true
                  identity: 19651f479546140ec1b48bff0ff7e75f
                  node: 1
                  term: 3
                  leader: &a
                    node: 1
                    slot: a
                    peer: 10.0.0.1:5226
                    client: 10.0.0.1:5225
                    heard_ms_ago: 57
                    matched: 812
                    release: 0.6.0
                  voters:
                    - *a
                    - node: 2
                      slot: b
                      peer: 10.0.0.2:5226
                      client: 10.0.0.2:5225
                      heard_ms_ago: 57
                      matched: 812
                      release: 0.6.0
                    - node: 3
                      slot: c
                      peer: 10.0.0.3:5226
                      client: 10.0.0.3:5225
                      heard_ms_ago: 61
                      matched: 811
                      release: 0.6.0
                  learners: []
                  applied: 812
                  last_log_index: 812
                  state_hash: 2c678e92e4e0efa0
                  held: 1
                  out_of_touch_ms: 57
                  log_bytes: 2436
                members:
                  - slot: a
                    node: 1
                    client: 10.0.0.1:5225
                    admin: 127.0.0.1:9225
                    votes: true
                    health: leads
                    heard_ms_ago: null
                    behind: null
                    worst: null
                    release: 0.6.0
                  - slot: b
                    node: 2
                    client: 10.0.0.2:5225
                    admin: 127.0.0.1:9225
                    votes: true
                    health: well
                    heard_ms_ago: 57
                    behind: 0
                    worst: { silence_ms: 104, behind: 1 }
                    release: 0.6.0
                  - slot: c
                    node: 3
                    client: 10.0.0.3:5225
                    admin: 127.0.0.1:9225
                    votes: true
                    health: well
                    heard_ms_ago: 61
                    behind: 1
                    worst: { silence_ms: 107, behind: 2 }
                    release: 0.6.0
                certificates:
                  - { setting: tls-cert, ends_ms: 1798600000000, days_left: 6 }
                connections:
                  open: 3
                  unauthenticated: 0
                  max: 10000
                  max_unauthenticated: 1024
                  by_secret: { first: 3, second: null }
                locks: { held: 1, shares: 0, max_held: 1000000 }
                waiters: { waiting: 2, in_log: 2, max: 1000000, max_per_key: 100000 }
                observers: { waiting: 0, max: 100000 }
                tombstones: { standing: 0, max: 100000 }
                policy: null
                next_token: "1885436519771013121"

  /metrics:
    get:
      operationId: getMetrics
      tags: [health]
      summary: Prometheus metrics
      responses:
        "200":
          description: |
            All metrics, in Prometheus text format 0.0.4. They contain no keys. For a caller that may open
            the status page, they name the client of the oldest running hold.
          content:
            text/plain:
              schema: { type: string }
              example: |
                # HELP ticketing_grants_total Acquires that were granted.
                # TYPE ticketing_grants_total counter
                ticketing_grants_total 1

  /locks:
    get:
      operationId: listLocks
      tags: [locks]
      summary: List held locks
      description: |
        In a cluster, only the leader serves this. For the next page, pass `next` as `after`.
        The pages are not a snapshot: a lock that is granted during a listing can be missing from it.
        A listing scans all locks, so a busy server delays the next one.
      parameters:
        - name: prefix
          in: query
          description: Key prefix
          schema: { type: string, default: "" }
          example: pay
        - name: sort
          in: query
          description: "`age`: the oldest grant first. `queue`: the longest queue first. `end`: the lease that expires first"
          schema: { type: string, enum: [age, queue, end], default: age }
        - name: limit
          in: query
          description: Maximum number of locks to return
          schema: { type: integer, minimum: 1, maximum: 1000, default: 100 }
        - name: after
          in: query
          description: The `next` cursor of the previous page
          schema: { $ref: "#/components/schemas/PagePosition" }
      responses:
        "200":
          description: One page of locks.
          content:
            application/json:
              schema:
                type: object
                required: [locks, next]
                properties:
                  locks:
                    type: array
                    maxItems: 1000
                    items: { $ref: "#/components/schemas/Lock" }
                  next:
                    description: The cursor for the next page, or `null` on the last page
                    anyOf:
                      - $ref: "#/components/schemas/PagePosition"
                      - type: "null"
              example:
                locks:
                  - key: payroll
                    token: "1885436519771013120"
                    owner: "4636208767058984947"
                    client: 10.0.0.7:60490
                    client_name: cron@db3
                    held_seconds: 1
                    lease_left_seconds: 58.911
                    finished: false
                    waiters: 2
                    holder_count: 1
                    limit: 1
                    value: null
                next: 0-1885436519771013120
        "400": { $ref: "#/components/responses/BadRequest" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "421": { $ref: "#/components/responses/NotLeading" }
        "503": { $ref: "#/components/responses/Overdue" }

  /locks/{key}:
    parameters:
      - name: key
        in: path
        required: true
        description: |
          The key, percent-encoded. Browsers and `fetch` remove a `.` or `..` path segment even if it is
          encoded. For these keys, use `ticketing show`.
        schema: { $ref: "#/components/schemas/Key" }
        example: payroll
    get:
      operationId: getLock
      tags: [locks]
      summary: Get a lock, its holders and its waiters
      description: |
        In a cluster, only the leader serves this. Trailing spaces in the key are ignored: request
        `..%20` if your HTTP client normalizes `..`.
      responses:
        "200":
          description: The lock with its holders and its queue.
          content:
            application/json:
              schema:
                allOf:
                  - $ref: "#/components/schemas/Lock"
                  - type: object
                    required: [holders, queue]
                    properties:
                      holders:
                        description: The first 1000 holders, in token order
                        type: array
                        minItems: 1
                        maxItems: 1000
                        items: { $ref: "#/components/schemas/Holder" }
                      queue:
                        description: The first 1000 waiters, in queue order
                        type: array
                        maxItems: 1000
                        items: { $ref: "#/components/schemas/Waiter" }
                      holder_waits_for:
                        description: |
                          The keys that the first holder's client waits for and that the caller may observe, longest
                          wait first. At most 4096 of its waits are examined
                        type: array
                        maxItems: 20
                        items: { $ref: "#/components/schemas/Wait" }
              example:
                key: payroll
                token: "1885436519771013120"
                owner: "4636208767058984947"
                client: 10.0.0.7:60490
                client_name: cron@db3
                held_seconds: 1
                lease_left_seconds: 58.911
                finished: false
                waiters: 1
                holder_count: 1
                limit: 1
                value: null
                holders:
                  - token: "1885436519771013120"
                    owner: "4636208767058984947"
                    client: 10.0.0.7:60490
                    client_name: cron@db3
                    held_seconds: 1
                    lease_left_seconds: 58.911
                    finished: false
                    generation: "1885436519771013120"
                    slot: null
                    limit: 1
                queue:
                  - owner: "13891348832445123995"
                    client: 10.0.0.8:60480
                    client_name: null
                    wait_left_seconds: 28.849
                    limit: 1
                holder_waits_for: [{ key: ledger, waited_seconds: 1 }]
        "400": { $ref: "#/components/responses/BadRequest" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotHeld" }
        "421": { $ref: "#/components/responses/NotLeading" }
        "503": { $ref: "#/components/responses/Overdue" }
    delete:
      operationId: releaseLock
      tags: [locks]
      summary: Force-release a lock
      description: |
        Releases one grant; other holders of a shared lock are not affected. A connected holder is notified,
        but keeps working until it reacts. Only fencing tokens protect against its writes. The server logs
        the release and its reason.
      parameters:
        - $ref: "#/components/parameters/Operator"
        - name: token
          in: query
          required: true
          description: The token of the grant to release. A later grant of the same key is not affected
          schema: { $ref: "#/components/schemas/Number64" }
          example: "1885436519771013120"
        - name: reason
          in: query
          required: true
          description: The reason for the audit log, at most 500 bytes of UTF-8
          schema: { type: string, minLength: 1, maxLength: 500, pattern: '\S' }
          example: host db3 is gone
      responses:
        "200":
          description: The lock is released. The body is empty.
        "400": { $ref: "#/components/responses/BadRequest" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotHeld" }
        "421": { $ref: "#/components/responses/NotLeading" }
        "503": { $ref: "#/components/responses/Overdue" }

  /history:
    get:
      operationId: getHistory
      tags: [locks]
      summary: List a key's holds
      description: |
        Every node serves this, with the holds that ended while it was the leader. With `since_ms` or `until_ms`, the
        response has the holds that overlap that period, including current ones.

        Each hold is dated by its leader's clock. When the history is full, the tenant that uses most of it loses its
        oldest holds first.
      parameters:
        - name: key
          in: query
          required: true
          schema: { $ref: "#/components/schemas/Key" }
          example: payroll
        - name: limit
          in: query
          description: Maximum number of holds to return
          schema: { type: integer, minimum: 1, maximum: 1000, default: 100 }
        - name: before
          in: query
          description: Return only holds with a smaller token
          schema: { $ref: "#/components/schemas/Number64" }
        - name: since_ms
          in: query
          description: Return only holds that lasted until this Unix time or later
          schema: { type: integer, minimum: 0, maximum: 9007199254740991 }
        - name: until_ms
          in: query
          description: Return only holds that started at this Unix time or earlier
          schema: { type: integer, minimum: 0, maximum: 9007199254740991 }
        - name: cluster
          in: query
          description: Include the holds that the other members have recorded
          schema: { type: boolean, default: false }
      responses:
        "200":
          description: One page of holds, greatest token first.
          content:
            application/json:
              schema:
                type: object
                required: [key, holds, next, gaps, missing]
                properties:
                  key: { $ref: "#/components/schemas/Key" }
                  holds:
                    type: array
                    maxItems: 1000
                    items: { $ref: "#/components/schemas/Hold" }
                  next:
                    description: The value of `before` for the next page, or `null` on the last page
                    anyOf:
                      - $ref: "#/components/schemas/Number64"
                      - type: "null"
                  gaps: { $ref: "#/components/schemas/Gaps" }
                  missing:
                    description: With `cluster`, the members that have not contributed
                    type: array
                    items:
                      type: object
                      required: [member, cause]
                      properties:
                        member: { type: string }
                        cause:
                          description: "`disabled`: it records no history"
                          enum: [unreachable, disabled]
              example:
                key: payroll
                holds:
                  - token: "1885436519771013120"
                    client: 10.0.0.7:60490
                    client_name: cron@db3
                    credential: null
                    granted_at_ms: 1798128741000
                    wait_ms: 12
                    held_ms: 30000
                    end: expired
                    deferred: false
                    released_by: null
                    reason: null
                    inherited: false
                    shared: false
                    value: null
                next: null
                gaps: [{ from_ms: null, to_ms: 1798128000000, reason: not_leader, has_notable: false }]
                missing: []
        "400": { $ref: "#/components/responses/BadRequest" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "409": { $ref: "#/components/responses/NoHistory" }

  /contention:
    get:
      operationId: listContendedKeys
      tags: [locks]
      summary: List the keys with the most waiting time
      description: Sums the waits of the finished holds in this node's history.
      parameters:
        - name: prefix
          in: query
          description: Key prefix
          schema: { type: string, default: "" }
        - name: limit
          in: query
          description: Maximum number of keys to return
          schema: { type: integer, minimum: 1, maximum: 1000, default: 100 }
      responses:
        "200":
          description: The keys, longest total wait first.
          content:
            application/json:
              schema:
                type: object
                required: [keys, gaps]
                properties:
                  keys: { $ref: "#/components/schemas/ContendedKeys" }
                  gaps: { $ref: "#/components/schemas/Gaps" }
              example:
                keys: [{ key: payroll, total_wait_ms: 4200, max_wait_ms: 3000, waits: 2 }]
                gaps: [{ from_ms: null, to_ms: 1798128000000, reason: evicted, has_notable: true }]
        "400": { $ref: "#/components/responses/BadRequest" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "409": { $ref: "#/components/responses/NoHistory" }

  /forced-releases:
    get:
      operationId: listForcedReleases
      tags: [locks]
      summary: List recent forced releases
      description: Each server reports only the releases that it performed, up to 20 for each tenant.
      responses:
        "200":
          description: The most recent ones since the server started.
          content:
            application/json:
              schema:
                type: object
                required: [forced_releases]
                properties:
                  forced_releases: { $ref: "#/components/schemas/ForcedReleases" }
              example:
                forced_releases:
                  - at_ms: 1798128741000
                    key: payroll
                    token: "1885436519771013120"
                    client: 10.0.0.7:60490
                    client_name: cron@db3
                    reason: host db3 is gone
                    by: alice@127.0.0.1:51112
        "403": { $ref: "#/components/responses/Forbidden" }

  /replace/{slot}:
    post:
      operationId: allowReplacement
      tags: [cluster]
      summary: Allow a new server to replace a running member
      description: |
        The permission admits one server within ten minutes. Any node accepts the request.
      parameters:
        - $ref: "#/components/parameters/Operator"
        - name: slot
          in: path
          required: true
          description: The member name in `--cluster`
          schema: { type: string, minLength: 1 }
          example: b
      responses:
        "200":
          description: The replacement is allowed. The body is empty.
        "400": { $ref: "#/components/responses/BadRequest" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "409": { $ref: "#/components/responses/Conflict" }
        "503": { $ref: "#/components/responses/Overloaded" }

  /resize:
    post:
      operationId: resize
      tags: [cluster]
      summary: Grow the cluster from 3 to 5 nodes, or shrink it from 5 to 3
      description: |
        Commits a plan and returns without waiting for it. Any node accepts the request, and it is idempotent.
        The plan has ended when `/status` has a `last_plan` of at least its ID, and no `plan` with that ID.
        It has completed if the `voters` are then the target.
      parameters:
        - $ref: "#/components/parameters/Operator"
        - name: cluster
          in: query
          required: true
          description: The target members, as comma-separated `NAME=PEER_HOST:PORT@CLIENT_HOST:PORT`
          schema: { type: string }
      responses:
        "200":
          description: The plan is committed, or the cluster already has these members.
          content:
            application/json:
              schema:
                type: object
                required: [plan]
                properties:
                  plan: { type: integer, minimum: 0, description: The ID of the latest plan }
              example: { plan: 1 }
        "400": { $ref: "#/components/responses/BadRequest" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "409": { $ref: "#/components/responses/Conflict" }
        "503": { $ref: "#/components/responses/PlanUnavailable" }

  /abort-plan:
    post:
      operationId: abortPlan
      tags: [cluster]
      summary: Abort the resize or replacement in progress
      description: Rejected in the phase `switching`, and while a replacement catches up for a node that is down. Any node accepts the request.
      parameters:
        - $ref: "#/components/parameters/Operator"
      responses:
        "200":
          description: No plan is in progress now.
          content:
            application/json:
              schema:
                type: object
                required: [aborted]
                properties:
                  aborted:
                    type: array
                    items: { type: string }
                    description: A description of each change that this request aborted
              example: { aborted: [the replacement of b] }
        "403": { $ref: "#/components/responses/Forbidden" }
        "409": { $ref: "#/components/responses/Conflict" }
        "503": { $ref: "#/components/responses/PlanUnavailable" }

  /transfer:
    post:
      operationId: transferLeadership
      tags: [cluster]
      summary: Transfer leadership
      description: Locks and queue positions are preserved. Any node accepts the request.
      parameters:
        - $ref: "#/components/parameters/Operator"
        - name: to
          in: query
          description: The member name of the new leader. Defaults to the best candidate
          schema: { type: string }
          example: b
      responses:
        "200":
          description: Leadership was transferred.
          content:
            application/json:
              schema:
                type: object
                required: [leader]
                properties:
                  leader: { type: string, description: The member name of the new leader }
              example: { leader: b }
        "400": { $ref: "#/components/responses/BadRequest" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "409": { $ref: "#/components/responses/Conflict" }
        "503": { $ref: "#/components/responses/Overloaded" }

  /:
    get:
      operationId: getStatusPage
      tags: [status page]
      summary: The status page
      description: The page's script reads the order of the locks from `?sort=`, and the selected key from `#lock=`.
      responses:
        "200":
          description: The page.
          content:
            text/html:
              schema: { type: string }
              example: <!doctype html><title>Ticketing</title>
        "403":
          description: An access-denied page with the reason.
          content:
            text/html:
              schema: { type: string }
              example: <!doctype html><title>Ticketing</title>

  /events:
    get:
      operationId: getEvents
      tags: [status page]
      summary: Get the next status page snapshot
      description: |
        Returns one event: immediately, or within a second if the client has seen the latest one. The
        response then ends, and a browser reconnects automatically.

        If 32 clients are already waiting, the response is a `full` event without data.
      parameters:
        - name: last-event-id
          in: header
          description: The `id` of the last event that the client received. Other values are ignored
          schema: { type: string }
          example: "1"
      responses:
        "200":
          description: One server-sent event. The schema describes the event.
          content:
            text/event-stream:
              schema:
                type: object
                required: [data]
                properties:
                  id: { type: string, description: The event's sequence number }
                  retry: { type: integer, description: Milliseconds until the client should reconnect }
                  event: { type: string, description: "`full`, or the default" }
                  data:
                    type: string
                    contentMediaType: application/json
                    contentSchema: { $ref: "#/components/schemas/Snapshot" }
              example:
                id: "1"
                retry: 500
                data: >-
                  {"at_ms": 1798092387319, "version": "0.6.0", "uptime_seconds": 3, "obstacle": null,
                  "decides": true, "cluster": null,
                  "locks": {"unseen": null, "longest_queues": [], "oldest": [], "ending_first": []},
                  "charts": {"ago": [0.0], "rates": [], "times": []},
                  "limits": [{"what": "Locks held", "used": 0, "max": 1000000, "setting": "max-held"}],
                  "policy": null, "certificates": [], "refusals": [], "elections": []}
        "403": { $ref: "#/components/responses/Forbidden" }

components:
  securitySchemes:
    secret:
      type: http
      scheme: basic
      description: |
        Any user name. The password is the secret of `--admin-secret-file` or of a credential's `admin_secret_file`.
        On a server that has only a client secret, it is the output of `ticketing admin-password`.
  parameters:
    Operator:
      name: ticketing-operator
      in: header
      required: true
      description: Your name, for the audit log. Any value shows that the request is not cross-site
      schema: { type: string }
      example: alice

  responses:
    BadRequest:
      description: A parameter is missing, unknown or invalid.
      content:
        text/plain:
          schema: { type: string, minLength: 1 }
          example: "limit is 0; it must be 1 to 1000\n"
    Forbidden:
      description: |
        The caller is not local, `host` is not an address, the `ticketing-operator` header is missing,
        a browser requested a mutation, or a tenant's credential lacks the right.
      content:
        text/plain:
          schema: { type: string, minLength: 1 }
          example: "the header ticketing-operator is missing\n"
    NoHistory:
      description: The server runs with `--history 0`.
      content:
        text/plain:
          schema: { type: string, minLength: 1 }
          example: "lock history is disabled (--history 0)\n"
    NotHeld:
      description: The lock is not held, or not with that token.
      content:
        text/plain:
          schema: { type: string, minLength: 1 }
          example: "\"payroll\" is not held with that token\n"
    Conflict:
      description: The server is standalone, the target is invalid, or the cluster cannot perform the operation now.
      content:
        text/plain:
          schema: { type: string, minLength: 1 }
          example: "this server is not part of a cluster\n"
    Overloaded:
      description: Too many mutations are in flight. This one was not started.
      content:
        text/plain:
          schema: { type: string, minLength: 1 }
          example: "too many admin operations are in flight; this one was not started, retry later\n"
    PlanUnavailable:
      description: There is no leader, the outcome is unknown, or too many mutations are in flight. Repeat the request.
      content:
        text/plain:
          schema: { type: string, minLength: 1 }
          example: "this node is not the leader\n"
    NotLeading:
      description: This node is not the leader, or cannot commit. The body names the leader, if it is known, and for `getLock` the command to run there.
      content:
        text/plain:
          schema: { type: string, minLength: 1 }
          example: "this node is not the leader: use the admin address of node a, client address 10.0.0.1:5225 (on its machine: --admin 127.0.0.1:9225)\n"
    Overdue:
      description: The request timed out after 5 seconds, or the server is stopping. A release may still take effect.
      content:
        text/plain:
          schema: { type: string, minLength: 1 }
          example: "the server did not respond in time\n"

  schemas:
    Number64:
      description: A number from 0 to 2^64 - 1, as a string
      type: string
      pattern: "^[0-9]{1,20}$"

    Key:
      description: A lock key. 1 to 128 bytes of UTF-8 without spaces, line feeds or carriage returns
      type: string
      minLength: 1
      maxLength: 128
      pattern: '^[^ \n\r]+$'

    PagePosition:
      description: An opaque pagination cursor
      type: string
      pattern: "^[0-9]{1,20}-[0-9]{1,20}$"

    ClientAddress:
      description: The client's address, or `null` if it has not connected since this server started
      type: [string, "null"]

    ClientName:
      description: The client's self-reported name, or `null` if it has none or is unknown
      type: [string, "null"]

    Lock:
      description: A held key. With several holders, the fields of a grant describe the one with the smallest token
      type: object
      required:
        [key, token, owner, client, client_name, held_seconds, lease_left_seconds, finished, waiters, holder_count, limit, value]
      properties:
        key: { $ref: "#/components/schemas/Key" }
        token:
          description: The fencing token of this grant
          $ref: "#/components/schemas/Number64"
        owner:
          description: The ID that the holder assigned to its acquire
          $ref: "#/components/schemas/Number64"
        client: { $ref: "#/components/schemas/ClientAddress" }
        client_name: { $ref: "#/components/schemas/ClientName" }
        credential: { $ref: "#/components/schemas/CredentialName" }
        connection_closed_seconds: { $ref: "#/components/schemas/ConnectionClosed" }
        held_seconds: { type: integer, minimum: 0 }
        lease_left_seconds:
          description: "`null` until a quorum has committed the grant"
          type: [number, "null"]
          minimum: 0
        finished: { $ref: "#/components/schemas/Finished" }
        waiters: { type: integer, minimum: 0, description: The queue length }
        holder_count: { type: integer, minimum: 1, description: The number of holders }
        limit:
          description: The effective limit, which is the smallest limit of any holder
          $ref: "#/components/schemas/HolderLimit"
        value:
          description: The value that an elected leader has declared. It is arbitrary text from a client
          type: [string, "null"]

    ConnectionClosed:
      description: >-
        The seconds since the last connection of the holder's client to the leader closed. It is `null` while one is open,
        for a finished holder, and if the leader does not know, as for a connection that closed before a failover.
        It is also `null` for a lock with several holders, each of which has its own
      type: [integer, "null"]
      minimum: 0

    Finished:
      description: >-
        Whether the holder has finished its work, so that only its minimum hold keeps the lock.
        `lease_left_seconds` is then the time until the release, and can exceed the longest lease.
        It is false for a lock with several holders, each of which has its own
      type: boolean

    HolderLimit:
      description: The maximum number of holders. 1 is an exclusive lock, and 65535 a reader
      type: integer
      minimum: 1
      maximum: 65535

    Holder:
      type: object
      required: [token, owner, client, client_name, held_seconds, lease_left_seconds, finished, generation, slot, limit]
      properties:
        token:
          description: The fencing token of this grant
          $ref: "#/components/schemas/Number64"
        owner:
          description: The ID that the holder assigned to its acquire
          $ref: "#/components/schemas/Number64"
        client: { $ref: "#/components/schemas/ClientAddress" }
        client_name: { $ref: "#/components/schemas/ClientName" }
        credential: { $ref: "#/components/schemas/CredentialName" }
        connection_closed_seconds: { $ref: "#/components/schemas/ConnectionClosed" }
        held_seconds: { type: integer, minimum: 0 }
        lease_left_seconds:
          description: "`null` until a quorum has committed the grant"
          type: [number, "null"]
          minimum: 0
        finished: { $ref: "#/components/schemas/Finished" }
        generation:
          description: The token that started the current run of shares. For an exclusive grant, its own token
          $ref: "#/components/schemas/Number64"
        slot:
          description: A number that no concurrent holder has. `null` for an exclusive grant
          type: [integer, "null"]
          minimum: 0
        limit: { $ref: "#/components/schemas/HolderLimit" }

    Waiter:
      type: object
      required: [owner, client, client_name, wait_left_seconds, limit]
      properties:
        owner:
          description: The ID that the client assigned to its acquire
          $ref: "#/components/schemas/Number64"
        client: { $ref: "#/components/schemas/ClientAddress" }
        client_name: { $ref: "#/components/schemas/ClientName" }
        credential: { $ref: "#/components/schemas/CredentialName" }
        wait_left_seconds:
          description: At most 255. A client with a longer wait extends it periodically
          type: number
          minimum: 0
        limit: { $ref: "#/components/schemas/HolderLimit" }

    Status:
      type: object
      required:
        - version
        - mode
        - ready
        - obstacle
        - degraded
        - log_regressions
        - warnings
        - uptime_seconds
        - domain
        - cluster
        - members
        - certificates
        - connections
        - locks
        - waiters
        - observers
        - tombstones
        - policy
        - next_token
      properties:
        version: { type: string, description: The server version }
        mode: { type: string, enum: [single, cluster] }
        ready: { type: boolean, description: The result of `/readyz` }
        obstacle: { type: [string, "null"], description: The reason why the server is not ready }
        degraded:
          description: |
            The ways in which this server is degraded: `disk_stalled`, `log_regression`, `quorum_lost`,
            `features_disabled`, `member_misconfigured` or `replication_stalled`. Later releases may add more. Each also has a line in `warnings`
          type: array
          items: { type: string }
        log_regressions:
          description: Log regressions that this process has detected, in its own log or in a follower's
          type: integer
          minimum: 0
        warnings: { $ref: "#/components/schemas/Warnings" }
        uptime_seconds: { type: integer, minimum: 0 }
        domain:
          description: |
            The fencing domain, within which tokens are comparable. `null` while this node is not an active member
          type: [string, "null"]
          pattern: "^[0-9a-f]{32}$"
        cluster:
          description: "`null` for a standalone in-memory server"
          anyOf:
            - $ref: "#/components/schemas/Cluster"
            - type: "null"
        plan_summary: { type: [string, "null"], description: "The membership change in progress, as text" }
        members:
          description: Member health. `null` for a standalone server
          type: [array, "null"]
          items: { $ref: "#/components/schemas/MemberHealth" }
        certificates: { $ref: "#/components/schemas/Certificates" }
        connections:
          type: object
          required: [open, unauthenticated, max, max_unauthenticated, by_secret]
          properties:
            open: { type: integer, minimum: 0 }
            unauthenticated: { type: integer, minimum: 0 }
            max: { type: integer, minimum: 0 }
            max_unauthenticated: { type: integer, minimum: 0 }
            by_secret:
              description: Open sessions by the client secret that they authenticated with
              type: object
              required: [first, second]
              properties:
                first: { type: integer, minimum: 0, description: "The first or only secret, or none if none is set" }
                second: { type: [integer, "null"], minimum: 0, description: "`null` unless there are two secrets" }
        locks:
          type: object
          required: [held, shares, max_held]
          properties:
            held: { type: integer, minimum: 0, description: The number of held keys }
            shares: { type: integer, minimum: 0, description: Grants of shared locks and semaphores. Known only on the leader }
            max_held: { type: integer, minimum: 0 }
        waiters:
          type: object
          required: [waiting, in_log, max, max_per_key]
          properties:
            waiting: { type: integer, minimum: 0 }
            in_log: { type: integer, minimum: 0, description: Replicated waiters that survive a failover }
            max: { type: integer, minimum: 0 }
            max_per_key: { type: integer, minimum: 0 }
        observers:
          description: Requests that wait for the leader of an election to change
          type: object
          required: [waiting, max]
          properties:
            waiting: { type: integer, minimum: 0 }
            max: { type: integer, minimum: 0 }
        tombstones:
          description: Acquires that were verified as not granted, and are rejected if they arrive late
          type: object
          required: [standing, max]
          properties:
            standing: { type: integer, minimum: 0 }
            max: { type: integer, minimum: 0 }
        policy: { $ref: "#/components/schemas/Policy" }
        next_token:
          description: A lower bound for the next fencing token
          $ref: "#/components/schemas/Number64"

    Policy:
      description: The tenants file in force; null without `--tenants-file`
      type: [object, "null"]
      required: [digest, differing_members, tenants]
      properties:
        digest: { type: string, description: Equal on nodes with the same policy. It excludes secrets }
        differing_members:
          description: Reachable members that have another policy, or none
          type: array
          items: { type: string }
        tenants:
          type: array
          items:
            type: object
            required: [name, isolated, denied, quotas]
            properties:
              name: { type: string }
              isolated: { type: boolean, description: False while `allow_default` is set }
              denied: { type: integer, minimum: 0, description: Requests of its clients that lacked a right }
              quotas:
                description: |
                  By resource: `held`, `waiters`, `observers`, `tombstones` and `connections`. Followers
                  report only the usage of connections
                type: object
                additionalProperties:
                  type: object
                  required: [used, max, rejected]
                  properties:
                    used: { type: integer, minimum: 0 }
                    max: { type: integer, minimum: 0 }
                    rejected: { type: integer, minimum: 0 }

    Cluster:
      description: The cluster as this node sees it
      type: object
      required:
        - slot
        - role
        - serving
        - identity
        - node
        - term
        - leader
        - voters
        - learners
        - applied
        - last_log_index
        - state_hash
        - held
        - out_of_touch_ms
        - log_bytes
      properties:
        slot: { type: string, description: This node's member name in `--cluster` }
        role:
          description: |
            `blank`: not in a cluster. `forming`: the cluster is being initialized. `over`: the cluster has
            permanently lost its quorum. `superseded` (replaced or removed) and `broken` (failed): about to exit
          type: string
          enum: [leader, follower, candidate, learner, blank, forming, over, superseded, broken]
        serving: { type: boolean, description: Whether this node grants locks }
        identity:
          description: The fencing domain. Unlike `domain`, it can be set while this node is not an active member
          type: [string, "null"]
          pattern: "^[0-9a-f]{32}$"
        node: { type: [integer, "null"], minimum: 0, description: This node's ID }
        term: { type: integer, minimum: 0, description: The Raft term. 0 before the first election }
        leader:
          description: "`null` if no leader is known"
          anyOf:
            - $ref: "#/components/schemas/Member"
            - type: "null"
        voters:
          type: array
          items: { $ref: "#/components/schemas/Member" }
        learners:
          description: Non-voting members that are catching up
          type: array
          items: { $ref: "#/components/schemas/Member" }
        applied:
          description: Index of the last log entry applied on this node
          type: integer
          minimum: 0
        last_log_index: { type: integer, minimum: 0, description: Index of the last entry in this node's log }
        state_hash:
          description: Digest of the held locks. Equal on all nodes with the same `applied`
          type: string
          pattern: "^([0-9a-f]{16})?$"
        held: { type: integer, minimum: 0, description: The number of held locks }
        out_of_touch_ms: { type: integer, minimum: 0, description: Milliseconds since the last contact with a quorum }
        log_bytes: { type: integer, minimum: 0, description: Memory used by the Raft log }
        plan:
          description: "`null` unless a membership change is in progress"
          anyOf:
            - $ref: "#/components/schemas/Plan"
            - type: "null"
        last_plan: { type: integer, minimum: 0, description: "The ID of the latest plan applied on this node, or 0" }

    Plan:
      description: A membership change. Members are given by name
      type: object
      required: [id, kind, members, adding, removing, phase, waiting_for]
      properties:
        id: { type: integer, minimum: 1 }
        kind: { type: string, enum: [resize, replace] }
        members: { type: array, items: { type: string }, description: "The target of a resize, or the member to replace" }
        adding: { type: array, items: { type: string } }
        removing: { type: array, items: { type: string } }
        phase: { type: string, enum: [joining, catching_up, switching] }
        waiting_for: { type: array, items: { type: string }, description: The members that delay the plan. Exact only on the leader }

    Member:
      description: A cluster member
      type: object
      required: [node, slot, peer, client, heard_ms_ago, matched, release]
      properties:
        node: { type: integer, minimum: 0, description: The node ID }
        slot: { type: string, description: The member name in `--cluster` }
        peer: { type: string, description: The peer address }
        client: { type: string, description: The client address }
        heard_ms_ago:
          description: Milliseconds since the member's last acknowledgement. Known only on the leader
          type: [integer, "null"]
          minimum: 0
        matched:
          description: Index of the last log entry replicated to the member. Known only on the leader
          type: [integer, "null"]
          minimum: 0
        stalled:
          description: Whether the member receives heartbeats, but none of the log entries that it lacks. Known only on the leader
          type: boolean
        release:
          description: The member's version, or `null` if it has not announced one
          type: [string, "null"]

    MemberHealth:
      description: A member's health, as the leader observes it
      type: object
      required: [slot, node, client, admin, votes, health, heard_ms_ago, behind, worst, release]
      properties:
        slot: { type: string, description: The member name in `--cluster` }
        node: { type: integer, minimum: 0, description: The node ID }
        client: { type: string, description: The client address }
        votes: { type: boolean }
        health:
          description: |
            Based on the last 30 seconds. `leads`: the leader. `well`: healthy. `behind`: lags by many log
            entries. `slow`: repeatedly responds late. `silent`: unreachable. `unknown`: this node is not
            the leader
          type: string
          enum: [leads, well, behind, slow, silent, unknown]
        problem:
          description: |
            More specific than `health`. `stalled`: the member receives heartbeats, but no log entries.
            `no_quorum`: the member is this node, which has no quorum to commit with
          enum: [stalled, no_quorum, null]
        heard_ms_ago: { type: [integer, "null"], minimum: 0 }
        behind:
          description: The member's lag, in log entries
          type: [integer, "null"]
          minimum: 0
        worst:
          description: The worst values of the last 30 seconds, or `null` without samples
          type: [object, "null"]
          required: [silence_ms, behind]
          properties:
            silence_ms: { type: integer, minimum: 0, description: The longest time without contact }
            behind: { type: integer, minimum: 0, description: The largest lag in log entries }
        release: { type: [string, "null"], description: The member's version }
        admin:
          description: The admin address on the member's own machine, or `null` if it has not announced one
          type: [string, "null"]

    Warnings:
      description: Human-readable conditions that may soon prevent grants, most urgent first
      type: array
      items: { type: string }

    Certificates:
      description: This server's certificates, ordered by expiry
      type: array
      items:
        type: object
        required: [setting, ends_ms, days_left]
        properties:
          setting: { type: string, description: The flag without its dashes }
          ends_ms:
            description: The earliest expiry in the file, as Unix time in milliseconds
            type: integer
          days_left:
            description: Whole days until expiry, if fewer than 30 and less than a third of the lifetime remain. Negative after expiry
            type: [integer, "null"]
            maximum: 29

    Wait:
      type: object
      required: [key, waited_seconds]
      properties:
        key: { $ref: "#/components/schemas/Key" }
        waited_seconds: { type: integer, minimum: 0, description: The time in the queue. It restarts at a failover }

    Snapshot:
      description: The server's state for the status page, produced at most once per second
      type: object
      required:
        - at_ms
        - version
        - uptime_seconds
        - obstacle
        - warnings
        - decides
        - cluster
        - locks
        - charts
        - limits
        - policy
        - certificates
        - refusals
        - forced_releases
        - elections
      properties:
        at_ms: { $ref: "#/components/schemas/Moment" }
        version: { type: string }
        uptime_seconds: { type: integer, minimum: 0 }
        obstacle: { type: [string, "null"], description: The reason why the server is not ready }
        warnings: { $ref: "#/components/schemas/Warnings" }
        warned_members:
          description: The names of the members that a warning is about, in addition to those whose `health` shows it
          type: array
          items: { type: string }
        has_admin_secret: { type: boolean, description: "Whether other machines may open the page, because it requires a secret" }
        decides: { type: boolean, description: Whether this server grants locks itself }
        oldest_hold:
          description: The oldest hold, except those of elected leaders and finished jobs. `null` without one, and on a follower
          type: [object, "null"]
          required: [key, held_seconds, client, client_name]
          properties:
            key: { $ref: "#/components/schemas/Key" }
            held_seconds: { type: integer, minimum: 0, description: The time since the grant }
            client: { type: [string, "null"], description: The holder's address }
            client_name: { type: [string, "null"], description: The holder's self-reported name }
        oldest_wait:
          description: The oldest waiter that is not an election candidate. `null` without one, and on a follower
          anyOf:
            - $ref: "#/components/schemas/Wait"
            - type: "null"
        cluster:
          description: "`null` for a standalone server"
          anyOf:
            - $ref: "#/components/schemas/SnapshotCluster"
            - type: "null"
        locks:
          description: The top eight locks in each sort order
          type: object
          required: [unseen, longest_queues, oldest, ending_first]
          properties:
            unseen:
              description: |
                Why the lists are empty. `elsewhere`: this node is not the leader. `overdue`: the scan
                timed out
              enum: [elsewhere, overdue, null]
            longest_queues: { $ref: "#/components/schemas/FirstLocks" }
            oldest: { $ref: "#/components/schemas/FirstLocks" }
            ending_first: { $ref: "#/components/schemas/FirstLocks" }
            leaders:
              description: The elected leaders of applications, oldest first
              $ref: "#/components/schemas/FirstLocks"
            most_waited:
              description: "`null` if the history is disabled or `unseen` is set"
              anyOf:
                - $ref: "#/components/schemas/ContendedKeys"
                - type: "null"
        charts: { $ref: "#/components/schemas/Charts" }
        limits:
          description: The resource limits, highest utilization first
          type: array
          items:
            type: object
            required: [what, used, max, setting]
            properties:
              what: { type: string }
              used: { type: integer, minimum: 0 }
              max: { type: integer, minimum: 0 }
              setting: { type: string, description: The flag without its dashes }
        policy: { $ref: "#/components/schemas/Policy" }
        certificates: { $ref: "#/components/schemas/Certificates" }
        refusals:
          description: Counts of errors and rejections, by cause
          type: array
          items:
            type: object
            required: [what, recent, total]
            properties:
              what: { type: string }
              recent: { type: integer, minimum: 0, description: Within the time span of the charts }
              total: { type: integer, minimum: 0, description: Since the server started }
        forced_releases: { $ref: "#/components/schemas/ForcedReleases" }
        elections:
          description: The last ten elections that this node observed, newest first
          type: array
          maxItems: 10
          items:
            type: object
            required: [at_ms, term, node, slot, leaderless_ms]
            properties:
              at_ms: { $ref: "#/components/schemas/Moment" }
              term: { type: integer, minimum: 0 }
              node: { type: integer, minimum: 0 }
              slot: { type: string, description: Empty if this node does not know that member }
              leaderless_ms:
                description: How long no leader was known before this election
                type: [integer, "null"]
                minimum: 0

    Moment:
      description: Unix time in milliseconds, by the server's clock
      type: integer
      minimum: 0

    CredentialName:
      description: The name of a credential in `--tenants-file`, or `null` if there is none or it is unknown
      type: [string, "null"]

    Hold:
      description: One hold of a key
      type: object
      required: [token, client, client_name, credential, granted_at_ms, wait_ms, held_ms, end, deferred, released_by, reason, inherited, shared, value]
      properties:
        token: { $ref: "#/components/schemas/Number64" }
        client: { $ref: "#/components/schemas/ClientAddress" }
        client_name: { $ref: "#/components/schemas/ClientName" }
        credential: { $ref: "#/components/schemas/CredentialName" }
        granted_at_ms: { $ref: "#/components/schemas/Moment" }
        wait_ms: { type: [integer, "null"], minimum: 0, description: "Time in the queue; `null` if inherited" }
        held_ms: { type: integer, minimum: 0 }
        end:
          description: |
            `forced`: released by an operator. `undelivered`: the client disconnected before it received the
            grant. `replaced`: the client reattached and received a new token. Only in a selection by time:
            `held`, which has not ended, and `unknown`, whose end is in a gap
          enum: [released, expired, forced, undelivered, replaced, held, unknown]
        deferred: { type: boolean, description: "The holder finished during a minimum hold, and the lock stayed held until its end" }
        released_by:
          description: The operator or client that released the lock, unless that was the holder's connection
          type: [object, "null"]
          required: [client, client_name, credential]
          properties:
            client: { $ref: "#/components/schemas/ClientAddress" }
            client_name: { type: [string, "null"], description: The self-reported name }
            credential: { $ref: "#/components/schemas/CredentialName" }
        reason: { type: [string, "null"], description: The operator's reason for a forced release }
        inherited: { type: boolean, description: Granted before a failover or restart. The start may be approximate }
        shared: { type: boolean, description: A share of a shared lock or semaphore }
        value: { type: [string, "null"], description: The value of an elected leader }

    Gaps:
      description: The periods from which finished holds may be missing, oldest first
      type: array
      items:
        type: object
        required: [from_ms, to_ms, reason, has_notable]
        properties:
          from_ms: { type: [integer, "null"], minimum: 0, description: "Unix time, or `null` if the gap has no start" }
          to_ms: { type: [integer, "null"], minimum: 0, description: "Unix time, or `null` if the gap is ongoing" }
          reason:
            description: |
              `evicted`: holds were lost to retention, a restart or a disk failure. `not_leader`: no responding member
              has a record of that time. A crash can lose the last two seconds
            enum: [evicted, not_leader]
          has_notable: { type: boolean, description: Only holds that were released within a second may be missing }

    ContendedKeys:
      type: array
      maxItems: 1000
      items:
        type: object
        required: [key, total_wait_ms, max_wait_ms, waits]
        properties:
          key: { $ref: "#/components/schemas/Key" }
          total_wait_ms: { type: integer, minimum: 1 }
          max_wait_ms: { type: integer, minimum: 1 }
          waits: { type: integer, minimum: 1, description: The number of holds that waited }

    FirstLocks:
      type: array
      maxItems: 8
      items: { $ref: "#/components/schemas/Lock" }

    SnapshotCluster:
      type: object
      required: [own, term, leader, members]
      properties:
        own: { type: string, description: This node's member name }
        term: { type: integer, minimum: 0 }
        leader: { type: [string, "null"], description: The leader's member name }
        members:
          type: array
          items: { $ref: "#/components/schemas/MemberHealth" }
        plan_summary: { type: [string, "null"], description: "The membership change in progress, as text" }

    ForcedReleases:
      description: The last 20 forced releases of each tenant's keys on this server, newest first
      type: array
      items:
        type: object
        required: [at_ms, key, token, client, client_name, reason, by]
        properties:
          at_ms: { $ref: "#/components/schemas/Moment" }
          key: { $ref: "#/components/schemas/Key" }
          token:
            description: The fencing token of the released grant
            $ref: "#/components/schemas/Number64"
          client: { $ref: "#/components/schemas/ClientAddress" }
          client_name: { $ref: "#/components/schemas/ClientName" }
          reason: { type: string }
          by: { type: string, description: The operator's self-reported name and address }
          credential: { $ref: "#/components/schemas/CredentialName" }

    Charts:
      description: Up to five minutes of samples, oldest first
      type: object
      required: [ago, rates, times]
      properties:
        ago:
          description: The age of each sample in seconds. It has one more element than each `line`
          type: array
          items: { type: number, minimum: 0 }
        rates:
          type: array
          items:
            type: object
            required: [what, line]
            properties:
              what: { type: string }
              line:
                description: Events per second
                type: array
                items: { type: number, minimum: 0 }
        times:
          description: Latencies, in milliseconds
          type: array
          items:
            type: object
            required: [what, half, most, line]
            properties:
              what: { type: string }
              half: { type: [number, "null"], minimum: 0, description: The median }
              most: { type: [number, "null"], minimum: 0, description: The 99th percentile }
              line:
                description: The 99th percentile of each sampling interval
                type: array
                items: { type: [number, "null"], minimum: 0 }
