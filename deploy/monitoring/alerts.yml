# Alerts for Ticketing. Each cluster or standalone server is one Prometheus job whose name starts with
# `ticketing`. `critical`: clients cannot acquire locks. `warning`: can wait until morning.
groups:
  - name: ticketing
    rules:
      - alert: TicketingNoLeader
        # If no server can be scraped, the metric is absent, so the second term supplies a 0.
        expr: |
          (sum by (job) (ticketing_leading) or sum by (job) (up{job=~"ticketing.*"}) * 0) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: No server is granting locks
          description: No server of {{ $labels.job }} grants locks.
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingnoleader

      - alert: TicketingDown
        # This also covers a server that fails at every start, which TicketingRestarts cannot see.
        expr: up{job=~"ticketing.*"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: A server is unreachable
          description: The admin address {{ $labels.instance }} has not responded for 2 minutes.
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingdown

      - alert: TicketingRestarts
        expr: changes(process_start_time_seconds{job=~"ticketing.*"}[30m]) > 2
        labels:
          severity: warning
        annotations:
          summary: A server is restarting repeatedly
          description: "{{ $labels.instance }} has restarted {{ $value }} times in 30 minutes."
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingrestarts

      - alert: TicketingNotInCluster
        expr: ticketing_role{role=~"blank|forming|over|broken"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A node is not an active cluster member
          description: "{{ $labels.instance }} is running, but its role is {{ $labels.role }}."
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingnotincluster

      - alert: TicketingMemberSilent
        expr: ticketing_member_silence_seconds > 30
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: The leader cannot reach a member
          description: Node {{ $labels.member }} has not responded to the leader for {{ $value | humanizeDuration }}.
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingmembersilent

      - alert: TicketingMemberLags
        expr: ticketing_member_lag_entries > 10000
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A member is lagging behind the leader
          description: Node {{ $labels.member }} lags by {{ $value }} log entries.
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingmemberlags

      - alert: TicketingMembershipChangeStuck
        # Only the leader's view is current. A node that rejoins empty is a learner without a plan.
        expr: |
          max by (job) (
            (ticketing_membership_change_pending == 1 or ticketing_learners > 0) and ticketing_leading == 1
          )
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: A membership change is stuck
          description: A resize or replacement in {{ $labels.job }} has not completed for 15 minutes.
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingmembershipchangestuck

      - alert: TicketingUpgradeUnfinished
        expr: count by (job) (count by (job, version) (ticketing_build_info)) > 1
        for: 1d
        labels:
          severity: warning
        annotations:
          summary: An upgrade is unfinished
          description: For a day, {{ $labels.job }} has run different versions.
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingupgradeunfinished

      - alert: TicketingLeaderChanges
        expr: max by (job) (increase(ticketing_leader_changes_total[1h])) > 5
        labels:
          severity: warning
        annotations:
          summary: Frequent leader changes
          description: "{{ $labels.job }} has changed its leader {{ $value | humanize }} times in an hour."
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingleaderchanges

      - alert: TicketingCommitsSlow
        expr: |
          histogram_quantile(
            0.99, sum by (job, instance, le) (rate(ticketing_commit_duration_seconds_bucket[5m]))
          ) > 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: High commit latency
          description: The p99 commit latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}.
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingcommitsslow

      - alert: TicketingDiskSlow
        expr: |
          histogram_quantile(
            0.99, sum by (job, instance, le) (rate(ticketing_fsync_duration_seconds_bucket[5m]))
          ) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: High fsync latency
          description: The p99 fsync latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}.
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingdiskslow

      - alert: TicketingDiskNearlyFull
        # A full disk stops the server, and its metrics with it. So one sample suffices, and still counts after the exit.
        expr: |
          last_over_time(ticketing_disk_available_bytes[1h])
          < clamp_max(last_over_time(ticketing_disk_size_bytes[1h]) / 10, 2 ^ 30)
        labels:
          severity: warning
        annotations:
          summary: A disk is nearly full
          description: "{{ $labels.instance }} has {{ $value | humanize1024 }}B left for its data directory."
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingdisknearlyfull

      - alert: TicketingLeasesRunOut
        expr: sum by (job) (increase(ticketing_expirations_total[10m])) > 5
        labels:
          severity: warning
        annotations:
          summary: Leases are expiring before release
          description: "{{ $value | humanize }} leases expired in 10 minutes."
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingleasesrunout

      - alert: TicketingLateReleases
        expr: sum by (job) (increase(ticketing_not_held_total[10m])) > 5
        labels:
          severity: warning
        annotations:
          summary: Clients are outliving their leases
          description: "{{ $value | humanize }} releases in 10 minutes were for locks that were no longer held."
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketinglatereleases

      - alert: TicketingWaitsTimingOut
        # Unlike the counter of all timeouts, this one excludes try-locks and election candidates.
        expr: |
          (sum by (job) (increase(ticketing_failed_waits_total[5m])) >= 5)
          / sum by (job) (increase(ticketing_failed_waits_total[5m]) + increase(ticketing_grants_total[5m])) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Clients are timing out in lock queues
          description: "{{ $value | humanizePercentage }} of the acquires in {{ $labels.job }} time out or are cancelled."
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingwaitstimingout

      - alert: TicketingJobStuck
        # Adjust the threshold, in seconds, to exceed your longest normal job. The first factor is 1, and names the job.
        # There is no `for`, which would restart whenever another process renews the lease.
        expr: |
          max by (job, holder) (
            ticketing_oldest_hold_info * on (job, instance) group_left () (ticketing_oldest_hold_age_seconds > 3600)
          )
        labels:
          severity: warning
        annotations:
          summary: A job has held its lock for too long
          description: >-
            {{ or $labels.holder "A client" }} has held a lock of {{ $labels.job }} for {{ $value | humanizeDuration }}.
            The leader's status page names the key.
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingjobstuck

      - alert: TicketingLimitNear
        # The `limit` label names the setting.
        expr: |
          (
            label_replace(ticketing_holders / ticketing_held_locks_max, "limit", "max-held", "", "")
            or label_replace(ticketing_waiters / ticketing_waiters_max, "limit", "max-waiters", "", "")
            or label_replace(ticketing_places / ticketing_places_max, "limit", "max-places", "", "")
            or label_replace(ticketing_observers / ticketing_observers_max, "limit", "max-observers", "", "")
            or label_replace(ticketing_tombstones / ticketing_tombstones_max, "limit", "max-tombstones", "", "")
            or label_replace(ticketing_connections / ticketing_connections_max, "limit", "max-connections", "", "")
            or label_replace(
              ticketing_unauthenticated_connections / ticketing_unauthenticated_connections_max,
              "limit", "max-unauthenticated", "", ""
            )
            or label_replace(
              process_open_fds{job=~"ticketing.*"} / process_max_fds{job=~"ticketing.*"}, "limit", "open files", "", ""
            )
          ) > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A resource limit is nearly reached
          description: "{{ $labels.instance }} has used {{ $value | humanizePercentage }} of its limit {{ $labels.limit }}."
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketinglimitnear

      - alert: TicketingLimitReached
        # Only the limits that all clients share. The window is shorter than `for`, so a burst does not page.
        expr: |
          group by (job, reason) (
            (
              increase(ticketing_busy_responses_total{reason=~"max_held|max_waiters|max_observers|tokens_exhausted"}[3m]) > 0
              # A single tenant's quota is the whole limit by default, and rejects its requests first.
              or label_replace(
                increase(ticketing_tenant_rejected_total[3m]) > 0 and (
                  ticketing_tenant_quota{resource="held"} >= on (job, instance) group_left ticketing_held_locks_max
                  or ticketing_tenant_quota{resource="waiters"} >= on (job, instance) group_left ticketing_waiters_max
                  or ticketing_tenant_quota{resource="waiters"} == on (job, instance) group_left ticketing_places_max
                  or ticketing_tenant_quota{resource="observers"} >= on (job, instance) group_left ticketing_observers_max
                ),
                "reason", "max_$1", "resource", "(.*)"
              )
              or label_replace(ticketing_connections >= ticketing_connections_max, "reason", "max_connections", "", "")
              or label_replace(increase(ticketing_accept_failures_total[3m]) > 0, "reason", "open_files", "", "")
            )
            and on (job, instance) ticketing_leading == 1
          )
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: The leader rejects clients at a resource limit
          description: For 5 minutes, the leader of {{ $labels.job }} has rejected clients because of {{ $labels.reason }}.
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketinglimitreached

      - alert: TicketingAcceptFailures
        expr: increase(ticketing_accept_failures_total[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: A server cannot accept connections
          description: "{{ $labels.instance }} lacks file descriptors or memory for more clients."
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingacceptfailures

      - alert: TicketingCertificateEnds
        # A short-lived certificate counts only in the last sixth of its lifetime.
        expr: >-
          ticketing_certificate_expiry_timestamp_seconds - time() < 14 * 24 * 3600
          unless ticketing_certificate_expiry_timestamp_seconds - time() > ticketing_certificate_lifetime_seconds / 6
        labels:
          severity: warning
        annotations:
          summary: A TLS certificate expires soon
          description: >-
            The certificate of {{ $labels.setting }} on {{ $labels.instance }}
            {{ if gt $value 0.0 }}expires in {{ $value | humanizeDuration }}{{ else }}has expired{{ end }}.
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingcertificateends

      - alert: TicketingCertificateExpired
        # Clients do not need a follower, and a CA file can contain an unused certificate that has expired.
        expr: |
          ticketing_certificate_expiry_timestamp_seconds{setting=~"tls-cert|peer-tls-cert"} < time()
          unless on (job, instance) ticketing_leading == 0
        labels:
          severity: critical
        annotations:
          summary: The leader's TLS certificate has expired
          description: The certificate of {{ $labels.setting }} on {{ $labels.instance }} has expired, so new connections fail.
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingcertificateexpired

      - alert: TicketingClientsLockedOut
        # Scanners fail authentication too, so that counts only while nothing is granted.
        expr: |
          max by (job) (
            (
              increase(ticketing_tls_rejections_total[3m]) >= 3
              or increase(ticketing_errors_total{reason="auth_failed"}[3m]) >= 3
              and on (job, instance) increase(ticketing_grants_total[3m]) == 0
            )
            and on (job, instance) increase(ticketing_sessions_total[3m]) == 0
            and on (job, instance) ticketing_leading == 1
          )
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: No new client can connect
          description: For 5 minutes, every new connection to the leader of {{ $labels.job }} has failed its TLS handshake or authentication.
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingclientslockedout

      - alert: TicketingTlsHandshakesFailing
        # A short job can exit during its handshakes with all followers, and during one of two with a standalone server.
        expr: |
          max by (job) (
            (increase(ticketing_tls_rejections_total[5m]) >= 5)
            / (increase(ticketing_tls_rejections_total[5m]) + increase(ticketing_sessions_total[5m]))
            and ticketing_leading == 1
          ) > 0.6
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: TLS handshakes are failing
          description: "{{ $value | humanizePercentage }} of the TLS handshakes with the leader of {{ $labels.job }} fail."
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingtlshandshakesfailing

      - alert: TicketingWrongSecret
        expr: sum by (job) (increase(ticketing_errors_total{reason="auth_failed"}[10m])) > 5
        labels:
          severity: warning
        annotations:
          summary: Clients are failing authentication
          description: "{{ $value | humanize }} connections failed authentication in 10 minutes."
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingwrongsecret

  # Servers report these conditions only after they have lasted for seconds, so the rules need no `for`.
  - name: ticketing-degraded
    interval: 2s
    rules:
      - alert: TicketingQuorumLost
        expr: |
          max by (job) (ticketing_degraded{reason="quorum_lost"}) == 1
          unless on (job) ticketing_leading == 1
        labels:
          severity: critical
        annotations:
          summary: The cluster has lost its quorum
          description: No node of {{ $labels.job }} can reach a quorum, so no locks are granted.
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingquorumlost

      - alert: TicketingNodeIsolated
        expr: |
          ticketing_degraded{reason="quorum_lost"} == 1
          and on (job) ticketing_leading == 1
        # A restarted pod can be isolated until DNS has its new address.
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A node is cut off from its cluster
          description: "{{ $labels.instance }} cannot reach the leader. The other nodes grant locks."
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingnodeisolated

      - alert: TicketingEventLogFailing
        expr: ticketing_event_log_stalled == 1 or increase(ticketing_event_log_dropped_total[10m]) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: The event log is stalled or dropping events
          description: "{{ $labels.instance }} cannot write all lock events. Locks are not affected."
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingeventlogfailing

      - alert: TicketingDiskStalled
        expr: ticketing_degraded{reason="disk_stalled"} == 1
        labels:
          severity: warning
        annotations:
          summary: A disk is stalled
          description: A disk write on {{ $labels.instance }} has not completed for several seconds.
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingdiskstalled

      - alert: TicketingReplicationStalled
        # Both the leader and the member report it.
        expr: max by (job) (ticketing_degraded{reason="replication_stalled"}) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A member receives heartbeats, but no log entries
          description: A member of {{ $labels.job }} cannot catch up, probably because its network drops large packets. The leader's status names it.
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingreplicationstalled

      - alert: TicketingLogRegression
        # The member can rejoin between two scrapes, so the counter is checked too.
        expr: |
          max by (job, instance) (ticketing_degraded{reason="log_regression"}) == 1
          or max by (job, instance) (increase(ticketing_log_regressions_total[1h])) > 0
        labels:
          severity: warning
        annotations:
          summary: A member has lost acknowledged log entries
          description: "{{ $labels.instance }} has detected a log regression, in its own log or in that of a follower."
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketinglogregression

      - alert: TicketingFeaturesDisabled
        expr: ticketing_degraded{reason="features_disabled"} == 1
        labels:
          severity: warning
        annotations:
          summary: A member runs an unsupported release
          description: "{{ $labels.instance }} reports a member that is too old for the cluster's features."
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingfeaturesdisabled

      - alert: TicketingMemberMisconfigured
        expr: max by (job) (ticketing_degraded{reason="member_misconfigured"}) == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A member's settings do not suit its cluster
          description: Clients cannot use the member as the leader, or it has no data directory. The status names it.
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingmembermisconfigured

      - alert: TicketingReloadFailed
        expr: ticketing_last_reload_failed == 1
        labels:
          severity: warning
        annotations:
          summary: A reload failed
          description: "{{ $labels.instance }} cannot use a secret, a certificate or its tenants file."
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingreloadfailed

      - alert: TicketingPolicyMismatch
        expr: max by (job) (ticketing_policy_differing_members) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Nodes have different tenants files
          description: A failover in {{ $labels.job }} would change rights or quotas.
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingpolicymismatch

      - alert: TicketingSecretMismatch
        expr: max by (job) (ticketing_secret_differing_members) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Nodes have different secrets or CAs
          description: A failover in {{ $labels.job }} could reject valid clients, or admit a revoked one.
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingsecretmismatch

      - alert: TicketingTenantAtQuota
        expr: sum by (job, tenant, resource) (increase(ticketing_tenant_rejected_total[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: A tenant has reached a quota
          description: Tenant {{ $labels.tenant }} was rejected at max_{{ $labels.resource }}.
          runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingtenantatquota
