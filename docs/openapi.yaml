openapi: 3.1.1

info:
  title: Admin API of the Ticketing server
  version: "1"
  summary: Health, status, metrics, and the locks that are held
  license:
    name: MIT
    identifier: MIT
  description: |
    A server answers here if it was started with `--admin ADDR`. It listens on loopback, unless
    `--admin-allow-remote` is set as well.

    **Who may ask.** Everybody who reaches the address gets `/healthz`, `/readyz`, `/status` and
    `/metrics`, and may allow a replacement. Everything else is only for clients on the server's own
    machine. From elsewhere, use a tunnel: `ssh -L 9225:127.0.0.1:9225 HOST`. The header `host` must
    then name `localhost` or an IP address. Otherwise the answer is 403.

    With `--admin-secret-file` it is different: whoever knows the secret in that file may ask for
    everything, from everywhere. Without it the answer is 401, but for `/healthz` and `/readyz`.

    **Changes** need the header `ticketing-operator`, which a page of another site cannot make a
    browser send. A change runs to completion even if the caller disconnects, and the server logs its
    start and its outcome. At most 256 changes run at a time; more are rejected with 503.

    **Reads of locks** are linearizable: the leader responds only after a quorum has committed everything
    that the read saw. In a list this holds for each lock, but the list is not an atomic snapshot.

    **Numbers** that need 64 bits (tokens and owners) are text, because many JSON readers round them.

    **Errors** are one line of plain text that says what is wrong.

    Objects may get more fields in later releases. Ignore those that you do not know.

servers:
  - url: http://127.0.0.1:9225

# None is needed where the server has no `--admin-secret-file`.
security:
  - {}
  - secret: []

tags:
  - name: health
    description: For supervisors, load balancers and monitoring
  - name: locks
    description: Who holds a lock, who waits for it, and how to free it
  - name: cluster
    description: What an operator can have a cluster do
  - name: status page
    description: For browsers

paths:
  /healthz:
    get:
      operationId: getHealth
      tags: [health]
      summary: Whether the process lives
      responses:
        "200":
          description: It lives.
          content:
            text/plain:
              schema: { type: string, const: "ok\n" }
              example: "ok\n"

  /readyz:
    get:
      operationId: getReadiness
      tags: [health]
      summary: Whether clients can get locks
      responses:
        "200":
          description: This server grants locks, or another node of its cluster does.
          content:
            text/plain:
              schema: { type: string, const: "ready\n" }
              example: "ready\n"
        "503":
          description: Nobody grants locks, this node has no vote yet, or its disk is stalled. The answer says why.
          content:
            text/plain:
              schema: { type: string, pattern: "^not ready: " }
              example: "not ready: no leader is known\n"

  /status:
    get:
      operationId: getStatus
      tags: [health]
      summary: The state of this server and its cluster
      responses:
        "200":
          description: The state at this moment. It names no lock.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Status" }
              example:
                version: 0.2.0
                mode: cluster
                ready: true
                obstacle: null
                degraded: []
                log_regressions: 0
                warnings: [The certificate of --tls-cert ends in 6 days]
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
                    release: 0.2.0
                  voters:
                    - *a
                    - node: 2
                      slot: b
                      peer: 10.0.0.2:5226
                      client: 10.0.0.2:5225
                      heard_ms_ago: 57
                      matched: 812
                      release: 0.2.0
                    - node: 3
                      slot: c
                      peer: 10.0.0.3:5226
                      client: 10.0.0.3:5225
                      heard_ms_ago: 61
                      matched: 811
                      release: 0.2.0
                  learners: []
                  applied: 812
                  last_log_index: 812
                  state_hash: 2c678e92e4e0efa0
                  held: 1
                  out_of_touch_ms: 57
                  log_bytes: 2436
                  upgrade_unfinished: false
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
                    release: 0.2.0
                  - slot: b
                    node: 2
                    client: 10.0.0.2:5225
                    admin: 127.0.0.1:9225
                    votes: true
                    health: well
                    heard_ms_ago: 57
                    behind: 0
                    worst: { silence_ms: 104, behind: 1 }
                    release: 0.2.0
                  - slot: c
                    node: 3
                    client: 10.0.0.3:5225
                    admin: 127.0.0.1:9225
                    votes: true
                    health: well
                    heard_ms_ago: 61
                    behind: 1
                    worst: { silence_ms: 107, behind: 2 }
                    release: 0.2.0
                certificates:
                  - { setting: tls-cert, ends_ms: 1798600000000, days_left: 6 }
                connections: { open: 3, unauthenticated: 0, max: 10000, max_unauthenticated: 1024 }
                locks: { held: 1, max_held: 1000000 }
                waiters: { waiting: 2, in_log: 2, max: 1000000, max_per_key: 100000 }
                tombstones: { standing: 0, max: 100000 }
                next_token: "1885436519771013121"

  /metrics:
    get:
      operationId: getMetrics
      tags: [health]
      summary: Metrics for Prometheus
      responses:
        "200":
          description: All metrics, in the text format of Prometheus, version 0.0.4. None names a lock.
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
      summary: The locks that are held
      description: |
        Only the leader of a cluster knows them. For the next page, repeat the request with `next` as
        `after`.
      parameters:
        - name: prefix
          in: query
          description: How the names of the locks begin
          schema: { type: string, default: "" }
          example: pay
        - name: sort
          in: query
          description: "`age`: the oldest grant first. `queue`: the longest queue first. `end`: the lease that ends first"
          schema: { type: string, enum: [age, queue, end], default: age }
        - name: limit
          in: query
          description: How many locks to return at most
          schema: { type: integer, minimum: 1, maximum: 1000, default: 100 }
        - name: after
          in: query
          description: The `next` of the page before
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
                    description: Where the next page begins. `null` if this is the last one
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
                    waiters: 2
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
          The name of the lock, percent-encoded. Browsers and `fetch` drop a `.` or `..` from a path even if it is
          encoded. For locks with these names, use `ticketing show`.
        schema: { $ref: "#/components/schemas/Key" }
        example: payroll
    get:
      operationId: getLock
      tags: [locks]
      summary: One lock, and who waits for it
      description: |
        Only the leader of a cluster knows. Spaces behind the name are dropped: ask for `..%20` where
        your HTTP client takes `..` for a folder.
      responses:
        "200":
          description: The lock with its queue.
          content:
            application/json:
              schema:
                allOf:
                  - $ref: "#/components/schemas/Lock"
                  - type: object
                    required: [queue]
                    properties:
                      queue:
                        description: The first 1000 who wait, in their order
                        type: array
                        maxItems: 1000
                        items: { $ref: "#/components/schemas/Waiter" }
              example:
                key: payroll
                token: "1885436519771013120"
                owner: "4636208767058984947"
                client: 10.0.0.7:60490
                client_name: cron@db3
                held_seconds: 1
                lease_left_seconds: 58.911
                waiters: 1
                queue:
                  - owner: "13891348832445123995"
                    client: 10.0.0.8:60480
                    client_name: null
                    wait_left_seconds: 28.849
        "400": { $ref: "#/components/responses/BadRequest" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotHeld" }
        "421": { $ref: "#/components/responses/NotLeading" }
        "503": { $ref: "#/components/responses/Overdue" }
    delete:
      operationId: releaseLock
      tags: [locks]
      summary: Release a lock, whoever holds it
      description: |
        This does not stop the holder, which goes on until it notices. Only the fencing token then
        keeps it apart from the next one. The server writes the release and its reason to its log.
      parameters:
        - $ref: "#/components/parameters/Operator"
        - name: token
          in: query
          required: true
          description: The token of the grant to end. A later grant of the same lock stays
          schema: { $ref: "#/components/schemas/Number64" }
          example: "1885436519771013120"
        - name: reason
          in: query
          required: true
          description: Why, for the log. At most 500 bytes of UTF-8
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

  /forced-releases:
    get:
      operationId: listForcedReleases
      tags: [locks]
      summary: The locks that operators released by force
      description: Each server tells of those that it released itself.
      responses:
        "200":
          description: The last ones since the start of the server.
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
      summary: Let another server take a node's place while the old one still runs
      description: |
        The permission lasts ten minutes. Any node can be asked. Of the requests that change something,
        this is the only one that the server takes from other machines, too.
      parameters:
        - $ref: "#/components/parameters/Operator"
        - name: slot
          in: path
          required: true
          description: The name of the node in `--cluster`
          schema: { type: string, minLength: 1 }
          example: b
      responses:
        "200":
          description: Another server may take that place. The body is empty.
        "400": { $ref: "#/components/responses/BadRequest" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "409": { $ref: "#/components/responses/Conflict" }
        "503": { $ref: "#/components/responses/Overloaded" }

  /transfer:
    post:
      operationId: transferLeadership
      tags: [cluster]
      summary: Have another node lead
      description: Nobody loses a lock or a place in a queue. Any node can be asked.
      parameters:
        - $ref: "#/components/parameters/Operator"
        - name: to
          in: query
          description: The name of the node that is to lead. By default the one that fits best
          schema: { type: string }
          example: b
      responses:
        "200":
          description: Another node leads.
          content:
            application/json:
              schema:
                type: object
                required: [leader]
                properties:
                  leader: { type: string, description: Its name in `--cluster` }
              example: { leader: b }
        "400": { $ref: "#/components/responses/BadRequest" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "409": { $ref: "#/components/responses/Conflict" }
        "503": { $ref: "#/components/responses/Overloaded" }

  /finish-upgrade:
    post:
      operationId: finishUpgrade
      tags: [cluster]
      summary: Let the nodes of an upgraded cluster use all that this release can
      description: There is no way back to the release before. Any node can be asked.
      parameters:
        - $ref: "#/components/parameters/Operator"
      responses:
        "200":
          description: A majority knows of it. The body is empty.
        "403": { $ref: "#/components/responses/Forbidden" }
        "409": { $ref: "#/components/responses/Conflict" }
        "503": { $ref: "#/components/responses/Overloaded" }

  /:
    get:
      operationId: getStatusPage
      tags: [status page]
      summary: The status page
      responses:
        "200":
          description: The page.
          content:
            text/html:
              schema: { type: string }
              example: <!doctype html><title>Ticketing</title>
        "403":
          description: A page that says why the locks are not shown here.
          content:
            text/html:
              schema: { type: string }
              example: <!doctype html><title>Ticketing</title>

  /events:
    get:
      operationId: getEvents
      tags: [status page]
      summary: What the status page shows
      description: |
        One event. It comes at once, or within a second if the client has seen the last one. Then the
        answer ends, and a browser asks again by itself.

        If 32 clients wait already, the answer is an event of the type `full` with no data.
      parameters:
        - name: last-event-id
          in: header
          description: The `id` of the last event that the client has seen. Anything else is ignored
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
                  id: { type: string, description: The number of the event }
                  retry: { type: integer, description: Milliseconds until the client should ask again }
                  event: { type: string, description: "`full`, or the default" }
                  data:
                    type: string
                    contentMediaType: application/json
                    contentSchema: { $ref: "#/components/schemas/Snapshot" }
              example:
                id: "1"
                retry: 500
                data: >-
                  {"at_ms": 1798092387319, "version": "0.2.0", "uptime_seconds": 3, "obstacle": null,
                  "decides": true, "cluster": null,
                  "locks": {"unseen": null, "longest_queues": [], "oldest": [], "ending_first": []},
                  "charts": {"ago": [0.0], "rates": [], "times": []},
                  "limits": [{"what": "Locks held", "used": 0, "max": 1000000, "setting": "max-held"}],
                  "certificates": [], "refusals": [], "elections": []}
        "403": { $ref: "#/components/responses/Forbidden" }

components:
  securitySchemes:
    secret:
      type: http
      scheme: basic
      description: The secret of `--admin-secret-file` as the password, with any name
  parameters:
    Operator:
      name: ticketing-operator
      in: header
      required: true
      description: Your name for the log. Any value shows that no page of another site sent the request
      schema: { type: string }
      example: alice

  responses:
    BadRequest:
      description: A parameter is missing, unknown or against the rules.
      content:
        text/plain:
          schema: { type: string, minLength: 1 }
          example: "limit is 0; it must be 1 to 1000\n"
    Forbidden:
      description: |
        The request came from another machine, `host` names no address, the header `ticketing-operator`
        is missing, or a page in a browser wants to change something.
      content:
        text/plain:
          schema: { type: string, minLength: 1 }
          example: "the header ticketing-operator is missing\n"
    NotHeld:
      description: Nobody holds the lock, or not under that token.
      content:
        text/plain:
          schema: { type: string, minLength: 1 }
          example: "\"payroll\" is not held, or not under that token\n"
    Conflict:
      description: The server is in no cluster, or the cluster cannot do that at the moment.
      content:
        text/plain:
          schema: { type: string, minLength: 1 }
          example: "this server is in no cluster\n"
    Overloaded:
      description: Too many changes are in flight. This one was not started.
      content:
        text/plain:
          schema: { type: string, minLength: 1 }
          example: "too many admin operations are in flight; this one was not started, retry later\n"
    NotLeading:
      description: This node is not the leader, or cannot commit. The answer names the leader, if it is known.
      content:
        text/plain:
          schema: { type: string, minLength: 1 }
          example: "this node does not lead: ask the admin address of node a, which clients reach at 10.0.0.1:5225 (on its machine: --admin 127.0.0.1:9225)\n"
    Overdue:
      description: The server did not answer within 5 seconds, or it is ending. A release may count all the same.
      content:
        text/plain:
          schema: { type: string, minLength: 1 }
          example: "the server did not answer in time\n"

  schemas:
    Number64:
      description: A number from 0 to 2^64 - 1, as text
      type: string
      pattern: "^[0-9]{1,20}$"

    Key:
      description: The name of a lock. 1 to 128 bytes of UTF-8 without space, line feed and carriage return
      type: string
      minLength: 1
      maxLength: 128
      pattern: '^[^ \n\r]+$'

    PagePosition:
      description: Where a page of locks ends. Its parts have no meaning for clients
      type: string
      pattern: "^[0-9]{1,20}-[0-9]{1,20}$"

    ClientAddress:
      description: The address of a client. `null` if this server has not seen it since its start
      type: [string, "null"]

    ClientName:
      description: How a client calls itself. `null` if it does not, or if it is not known
      type: [string, "null"]

    Lock:
      type: object
      required: [key, token, owner, client, client_name, held_seconds, lease_left_seconds, waiters]
      properties:
        key: { $ref: "#/components/schemas/Key" }
        token:
          description: The fencing token of this grant
          $ref: "#/components/schemas/Number64"
        owner:
          description: The number that the holder gave its request
          $ref: "#/components/schemas/Number64"
        client: { $ref: "#/components/schemas/ClientAddress" }
        client_name: { $ref: "#/components/schemas/ClientName" }
        held_seconds: { type: integer, minimum: 0 }
        lease_left_seconds:
          description: "`null` as long as the grant has not reached a majority"
          type: [number, "null"]
          minimum: 0
        waiters: { type: integer, minimum: 0, description: How many wait for the lock }

    Waiter:
      type: object
      required: [owner, client, client_name, wait_left_seconds]
      properties:
        owner:
          description: The number that the client gave its request
          $ref: "#/components/schemas/Number64"
        client: { $ref: "#/components/schemas/ClientAddress" }
        client_name: { $ref: "#/components/schemas/ClientName" }
        wait_left_seconds: { type: number, minimum: 0 }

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
        - tombstones
        - next_token
      properties:
        version: { type: string, description: The release that runs }
        mode: { type: string, enum: [single, cluster] }
        ready: { type: boolean, description: What `/readyz` answers }
        obstacle: { type: [string, "null"], description: What keeps it from being ready }
        degraded:
          description: |
            The ways in which this server is degraded: `disk_stalled`, `log_regression`, `quorum_lost` or
            `features_disabled`. Later releases may add more. Each also has a line in `warnings`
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
            The fencing domain. Tokens of one domain can be compared. `null` before the cluster begins
          type: [string, "null"]
          pattern: "^[0-9a-f]{32}$"
        cluster:
          description: "`null` for a server alone that keeps its locks in memory"
          anyOf:
            - $ref: "#/components/schemas/Cluster"
            - type: "null"
        members:
          description: How the members of the cluster do. `null` for a server alone
          type: [array, "null"]
          items: { $ref: "#/components/schemas/MemberHealth" }
        certificates: { $ref: "#/components/schemas/Certificates" }
        connections:
          type: object
          required: [open, unauthenticated, max, max_unauthenticated]
          properties:
            open: { type: integer, minimum: 0 }
            unauthenticated: { type: integer, minimum: 0 }
            max: { type: integer, minimum: 0 }
            max_unauthenticated: { type: integer, minimum: 0 }
        locks:
          type: object
          required: [held, max_held]
          properties:
            held: { type: integer, minimum: 0 }
            max_held: { type: integer, minimum: 0 }
        waiters:
          type: object
          required: [waiting, in_log, max, max_per_key]
          properties:
            waiting: { type: integer, minimum: 0 }
            in_log: { type: integer, minimum: 0, description: Those that a change of the leader keeps }
            max: { type: integer, minimum: 0 }
            max_per_key: { type: integer, minimum: 0 }
        tombstones:
          description: Refusals that the server remembers
          type: object
          required: [standing, max]
          properties:
            standing: { type: integer, minimum: 0 }
            max: { type: integer, minimum: 0 }
        next_token:
          description: The least token that the next grant can have
          $ref: "#/components/schemas/Number64"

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
        - upgrade_unfinished
      properties:
        slot: { type: string, description: The name of this node in `--cluster` }
        role:
          description: |
            `blank`: in no cluster. `forming`: its cluster has not begun. `over`: its cluster has ended.
            `superseded`, `broken`: the process is about to end
          type: string
          enum: [leader, follower, candidate, learner, blank, forming, over, superseded, broken]
        serving: { type: boolean, description: Whether this node grants locks }
        identity:
          description: The identity of the cluster, which is its fencing domain
          type: [string, "null"]
          pattern: "^[0-9a-f]{32}$"
        node: { type: [integer, "null"], minimum: 0, description: The id of this node }
        term: { type: integer, minimum: 0, description: The election term. 0 before the first }
        leader:
          description: "`null` if none is known"
          anyOf:
            - $ref: "#/components/schemas/Member"
            - type: "null"
        voters:
          type: array
          items: { $ref: "#/components/schemas/Member" }
        learners:
          description: Those that are about to have a vote
          type: array
          items: { $ref: "#/components/schemas/Member" }
        applied:
          description: Index of the last entry of the log that is applied here
          type: integer
          minimum: 0
        last_log_index: { type: integer, minimum: 0, description: Index of the last entry that is here }
        state_hash:
          description: Digest of the locks that are held. Equal on all nodes that have applied as much
          type: string
          pattern: "^([0-9a-f]{16})?$"
        held: { type: integer, minimum: 0, description: How many locks are held }
        out_of_touch_ms: { type: integer, minimum: 0, description: Milliseconds since a majority was seen }
        log_bytes: { type: integer, minimum: 0, description: Memory that the log takes }
        upgrade_unfinished:
          description: Whether every node runs this release, and `/finish-upgrade` was not yet asked for
          type: boolean

    Member:
      description: A node of the cluster
      type: object
      required: [node, slot, peer, client, heard_ms_ago, matched, release]
      properties:
        node: { type: integer, minimum: 0, description: Its id }
        slot: { type: string, description: Its name in `--cluster` }
        peer: { type: string, description: Where the other nodes reach it }
        client: { type: string, description: Where clients reach it }
        heard_ms_ago:
          description: Milliseconds since it last acknowledged something. Only the leader knows
          type: [integer, "null"]
          minimum: 0
        matched:
          description: Index of the last entry of the log that it has. Only the leader knows
          type: [integer, "null"]
          minimum: 0
        release:
          description: The release that it runs. `null` if it has not told
          type: [string, "null"]

    MemberHealth:
      description: How a member of the cluster does, as the leader sees it
      type: object
      required: [slot, node, client, admin, votes, health, heard_ms_ago, behind, worst, release]
      properties:
        slot: { type: string, description: Its name in `--cluster` }
        node: { type: integer, minimum: 0, description: Its id }
        client: { type: string, description: Where clients reach it }
        votes: { type: boolean }
        health:
          description: |
            By the last half minute. `behind`: it lacks many entries of the log. `slow`: it answers late
            again and again. `silent`: it does not answer. `unknown`: only the leader knows the health of
            other members
          type: string
          enum: [leads, well, behind, slow, silent, unknown]
        heard_ms_ago: { type: [integer, "null"], minimum: 0 }
        behind:
          description: How many entries of the log it lacks
          type: [integer, "null"]
          minimum: 0
        worst:
          description: The worst of the last half minute. `null` if this node has not seen it
          type: [object, "null"]
          required: [silence_ms, behind]
          properties:
            silence_ms: { type: integer, minimum: 0, description: The longest time without an answer }
            behind: { type: integer, minimum: 0, description: The most entries of the log that it lacked }
        release: { type: [string, "null"], description: The release that it runs }
        admin:
          description: Its admin address, as seen on its own machine. `null` if it has none, or has not told
          type: [string, "null"]

    Warnings:
      description: What may soon keep locks from being granted, for people. The most urgent first
      type: array
      items: { type: string }

    Certificates:
      description: The certificates of this server. The one that ends first stands first
      type: array
      items:
        type: object
        required: [setting, ends_ms, days_left]
        properties:
          setting: { type: string, description: The flag without its dashes }
          ends_ms:
            description: When the first certificate in the file ends, in milliseconds since 1970
            type: integer
          days_left:
            description: Whole days until then, if that is less than a month. Below 0 when it is over
            type: [integer, "null"]
            maximum: 29

    Snapshot:
      description: The state of the server for the status page, at most one a second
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
        - certificates
        - refusals
        - forced_releases
        - elections
      properties:
        at_ms: { $ref: "#/components/schemas/Moment" }
        version: { type: string }
        uptime_seconds: { type: integer, minimum: 0 }
        obstacle: { type: [string, "null"], description: What keeps the server from being ready }
        warnings: { $ref: "#/components/schemas/Warnings" }
        decides: { type: boolean, description: Whether this server grants locks itself }
        cluster:
          description: "`null` for a server alone"
          anyOf:
            - $ref: "#/components/schemas/SnapshotCluster"
            - type: "null"
        locks:
          description: The first eight of each order
          type: object
          required: [unseen, longest_queues, oldest, ending_first]
          properties:
            unseen:
              description: |
                Why there are none here. `elsewhere`: another node leads. `overdue`: the server did not
                answer in time
              enum: [elsewhere, overdue, null]
            longest_queues: { $ref: "#/components/schemas/FirstLocks" }
            oldest: { $ref: "#/components/schemas/FirstLocks" }
            ending_first: { $ref: "#/components/schemas/FirstLocks" }
        charts: { $ref: "#/components/schemas/Charts" }
        limits:
          description: What is limited, the nearest to its limit first
          type: array
          items:
            type: object
            required: [what, used, max, setting]
            properties:
              what: { type: string }
              used: { type: integer, minimum: 0 }
              max: { type: integer, minimum: 0 }
              setting: { type: string, description: The flag without its dashes }
        certificates: { $ref: "#/components/schemas/Certificates" }
        refusals:
          description: What the server has refused
          type: array
          items:
            type: object
            required: [what, recent, total]
            properties:
              what: { type: string }
              recent: { type: integer, minimum: 0, description: Since the charts begin }
              total: { type: integer, minimum: 0, description: Since the server started }
        forced_releases: { $ref: "#/components/schemas/ForcedReleases" }
        elections:
          description: The last ten that this node saw, the latest first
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
                description: For how long no leader was known before
                type: [integer, "null"]
                minimum: 0

    Moment:
      description: By the clock of the server, in milliseconds since 1970
      type: integer
      minimum: 0

    FirstLocks:
      type: array
      maxItems: 8
      items: { $ref: "#/components/schemas/Lock" }

    SnapshotCluster:
      type: object
      required: [own, term, leader, members, upgrade_unfinished]
      properties:
        own: { type: string, description: The name of this node }
        term: { type: integer, minimum: 0 }
        leader: { type: [string, "null"], description: The name of the node that leads }
        members:
          type: array
          items: { $ref: "#/components/schemas/MemberHealth" }
        upgrade_unfinished: { type: boolean }

    ForcedReleases:
      description: The last twenty locks that operators released by force at this server, the latest first
      type: array
      maxItems: 20
      items:
        type: object
        required: [at_ms, key, token, client, client_name, reason, by]
        properties:
          at_ms: { $ref: "#/components/schemas/Moment" }
          key: { $ref: "#/components/schemas/Key" }
          token:
            description: The fencing token of the grant that it ended
            $ref: "#/components/schemas/Number64"
          client: { $ref: "#/components/schemas/ClientAddress" }
          client_name: { $ref: "#/components/schemas/ClientName" }
          reason: { type: string }
          by: { type: string, description: Who asked for it by their own word and from which address }

    Charts:
      description: The last five minutes, as far as somebody watched. Each list begins with the oldest
      type: object
      required: [ago, rates, times]
      properties:
        ago:
          description: How many seconds ago the server counted. One more than each line has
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
                description: How often it happened in a second
                type: array
                items: { type: number, minimum: 0 }
        times:
          description: How long something took, in milliseconds
          type: array
          items:
            type: object
            required: [what, half, most, line]
            properties:
              what: { type: string }
              half: { type: [number, "null"], minimum: 0, description: What half of them did not exceed }
              most: { type: [number, "null"], minimum: 0, description: What 99 of 100 did not exceed }
              line:
                description: What 99 of 100 did not exceed, from one count to the next
                type: array
                items: { type: [number, "null"], minimum: 0 }
