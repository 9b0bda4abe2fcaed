# promtool test rules alerts.test.yml
rule_files:
  - alerts.yml
evaluation_interval: 1m

tests:
  # Every metric is present, with a value just short of its threshold.
  - name: a healthy cluster
    interval: 1m
    input_series:
      - { series: 'up{job="ticketing",instance="a"}', values: 1x60 }
      # Down for two scrapes.
      - { series: 'up{job="ticketing",instance="b"}', values: 1x55 0x1 1x2 }
      - { series: 'ticketing_leading{job="ticketing",instance="a"}', values: 1x60 }
      - { series: 'ticketing_leading{job="ticketing",instance="b"}', values: 0x60 }
      - { series: 'ticketing_role{job="ticketing",instance="a",role="leader"}', values: 1x60 }
      - { series: 'ticketing_role{job="ticketing",instance="a",role="blank"}', values: 0x60 }
      - { series: 'ticketing_member_silence_seconds{job="ticketing",instance="a",member="b"}', values: 29x60 }
      - { series: 'ticketing_member_lag_entries{job="ticketing",instance="a",member="b"}', values: 9999x60 }
      - { series: 'ticketing_degraded{job="ticketing",instance="a",reason="disk_stalled"}', values: 0x60 }
      - { series: 'ticketing_degraded{job="ticketing",instance="a",reason="log_regression"}', values: 0x60 }
      - { series: 'ticketing_degraded{job="ticketing",instance="a",reason="quorum_lost"}', values: 0x60 }
      - { series: 'ticketing_degraded{job="ticketing",instance="a",reason="features_disabled"}', values: 0x60 }
      - { series: 'ticketing_degraded{job="ticketing",instance="a",reason="member_misconfigured"}', values: 0x20 1x5 0x35 }
      - { series: 'ticketing_degraded{job="ticketing",instance="a",reason="replication_stalled"}', values: 0x20 1 0x39 }
      - { series: 'ticketing_log_regressions_total{job="ticketing",instance="a"}', values: 1x60 }
      # A replacement that is allowed for ten minutes, and an isolated node that has missed its end.
      - { series: 'ticketing_membership_change_pending{job="ticketing",instance="a"}', values: 0x49 1x10 }
      - { series: 'ticketing_membership_change_pending{job="ticketing",instance="b"}', values: 1x60 }
      - { series: 'ticketing_learners{job="ticketing",instance="a"}', values: 0x55 1x4 }
      # A rolling upgrade of three nodes.
      - { series: 'ticketing_build_info{job="ticketing",instance="a",version="1"}', values: 1x60 }
      - { series: 'ticketing_build_info{job="ticketing",instance="b",version="2"}', values: 1x60 }
      - { series: 'ticketing_leader_changes_total{job="ticketing",instance="a"}', values: 0x20 1x5 2x5 3x30 }
      - { series: 'process_start_time_seconds{job="ticketing",instance="a"}', values: 1x40 2x10 3x10 }
      - { series: 'ticketing_commit_duration_seconds_bucket{job="ticketing",instance="a",le="0.5"}', values: 0+100x60 }
      - { series: 'ticketing_commit_duration_seconds_bucket{job="ticketing",instance="a",le="+Inf"}', values: 0+100x60 }
      - { series: 'ticketing_disk_available_bytes{job="ticketing",instance="a"}', values: 101x60 }
      - { series: 'ticketing_disk_size_bytes{job="ticketing",instance="a"}', values: 1000x60 }
      - { series: 'ticketing_disk_available_bytes{job="ticketing",instance="b"}', values: 1100000000x60 }
      - { series: 'ticketing_disk_size_bytes{job="ticketing",instance="b"}', values: 100000000000x60 }
      - { series: 'ticketing_fsync_duration_seconds_bucket{job="ticketing",instance="a",le="0.1"}', values: 0+100x60 }
      - { series: 'ticketing_fsync_duration_seconds_bucket{job="ticketing",instance="a",le="+Inf"}', values: 0+100x60 }
      - { series: 'ticketing_expirations_total{job="ticketing",instance="a"}', values: 0x55 4x5 }
      - { series: 'ticketing_not_held_total{job="ticketing",instance="a"}', values: 0x55 4x5 }
      - { series: 'ticketing_failed_waits_total{job="ticketing",instance="a"}', values: 0+9x60 }
      - { series: 'ticketing_grants_total{job="ticketing",instance="a"}', values: 0+91x60 }
      # Try-locks, election candidates, TCP health checks, and short jobs that abandon handshakes.
      - { series: 'ticketing_timeouts_total{job="ticketing",instance="a"}', values: 0+1000x60 }
      - { series: 'ticketing_tls_failures_total{job="ticketing",instance="a"}', values: 0+1000x60 }
      - { series: 'ticketing_tls_rejections_total{job="ticketing",instance="a"}', values: 0+59x60 }
      - { series: 'ticketing_sessions_total{job="ticketing",instance="a"}', values: 0+41x60 }
      - { series: 'ticketing_tls_rejections_total{job="ticketing",instance="b"}', values: 0+41x60 }
      - { series: 'ticketing_sessions_total{job="ticketing",instance="b"}', values: 0x60 }
      - { series: 'ticketing_held_locks_max{job="ticketing",instance="a"}', values: 100x60 }
      - { series: 'ticketing_holders{job="ticketing",instance="a"}', values: 79x60 }
      - { series: 'ticketing_observers{job="ticketing",instance="a"}', values: 79x60 }
      - { series: 'ticketing_observers_max{job="ticketing",instance="a"}', values: 100x60 }
      - { series: 'ticketing_waiters{job="ticketing",instance="a"}', values: 79x60 }
      - { series: 'ticketing_waiters_max{job="ticketing",instance="a"}', values: 100x60 }
      - { series: 'ticketing_places{job="ticketing",instance="a"}', values: 79x60 }
      - { series: 'ticketing_places_max{job="ticketing",instance="a"}', values: 100x60 }
      - { series: 'ticketing_tombstones{job="ticketing",instance="a"}', values: 79x60 }
      - { series: 'ticketing_tombstones_max{job="ticketing",instance="a"}', values: 100x60 }
      - { series: 'ticketing_connections{job="ticketing",instance="a"}', values: 79x60 }
      - { series: 'ticketing_connections_max{job="ticketing",instance="a"}', values: 100x60 }
      - { series: 'ticketing_unauthenticated_connections{job="ticketing",instance="a"}', values: 79x60 }
      - { series: 'ticketing_unauthenticated_connections_max{job="ticketing",instance="a"}', values: 100x60 }
      - { series: 'process_open_fds{job="ticketing",instance="a"}', values: 79x60 }
      - { series: 'process_max_fds{job="ticketing",instance="a"}', values: 100x60 }
      - { series: 'ticketing_accept_failures_total{job="ticketing",instance="a"}', values: 3x60 }
      - { series: 'ticketing_last_reload_failed{job="ticketing",instance="a"}', values: 0x60 }
      - { series: 'ticketing_policy_differing_members{job="ticketing",instance="a"}', values: 0x51 1x8 }
      - { series: 'ticketing_secret_differing_members{job="ticketing",instance="a"}', values: 0x51 1x8 }
      - { series: 'ticketing_tenant_quota{job="ticketing",instance="a",tenant="shop",resource="held"}', values: 100x60 }
      - { series: 'ticketing_tenant_rejected_total{job="ticketing",instance="a",tenant="shop",resource="held"}', values: 3x60 }
      - { series: 'ticketing_event_log_stalled{job="ticketing",instance="a"}', values: 0x59 1 }
      - { series: 'ticketing_event_log_dropped_total{job="ticketing",instance="a"}', values: 3x60 }
      - { series: 'ticketing_oldest_hold_age_seconds{job="ticketing",instance="a"}', values: 3600x60 }
      - { series: 'ticketing_oldest_hold_info{job="ticketing",instance="a",holder="backup@db3[42]"}', values: 1x60 }
      - { series: 'ticketing_busy_responses_total{job="ticketing",instance="a",reason="cancelled"}', values: 0+100x60 }
      # Expires in 15 days. The test clock starts at 0.
      - series: 'ticketing_certificate_expiry_timestamp_seconds{job="ticketing",instance="a",setting="tls-cert"}'
        values: 1299600x60
      # A 24-hour certificate that expires in 5 hours.
      - { series: 'ticketing_certificate_expiry_timestamp_seconds{job="ticketing",instance="a",setting="peer-tls-cert"}', values: 21600x60 }
      - { series: 'ticketing_certificate_lifetime_seconds{job="ticketing",instance="a",setting="peer-tls-cert"}', values: 86400x60 }
      - { series: 'ticketing_errors_total{job="ticketing",instance="a",reason="auth_failed"}', values: 0x55 4x5 }
      - { series: 'ticketing_errors_total{job="ticketing",instance="a",reason="idle"}', values: 0+100x60 }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 60m, exp_samples: [] }
      # The outage above was observed: its alert was pending.
      - { expr: 'count(ALERTS{alertname="TicketingDown"})', eval_time: 57m, exp_samples: [{ labels: '{}', value: 1 }] }

  - name: a failed reload, different policies and secrets, a short-lived certificate and a tenant at its quota
    interval: 1m
    input_series:
      - { series: 'up{job="ticketing",instance="a"}', values: 1x15 }
      - { series: 'ticketing_leading{job="ticketing",instance="a"}', values: 1x15 }
      - { series: 'ticketing_last_reload_failed{job="ticketing",instance="a"}', values: 1x15 }
      - { series: 'ticketing_policy_differing_members{job="ticketing",instance="a"}', values: 1x15 }
      - { series: 'ticketing_secret_differing_members{job="ticketing",instance="a"}', values: 1x15 }
      - { series: 'ticketing_certificate_expiry_timestamp_seconds{job="ticketing",instance="a",setting="tls-cert"}', values: 10800x15 }
      - { series: 'ticketing_certificate_lifetime_seconds{job="ticketing",instance="a",setting="tls-cert"}', values: 86400x15 }
      - { series: 'ticketing_tenant_rejected_total{job="ticketing",instance="a",tenant="shop",resource="held"}', values: 0x10 1x4 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="TicketingReloadFailed"}', value: 1 }
          - { labels: '{alertname="TicketingPolicyMismatch"}', value: 1 }
          - { labels: '{alertname="TicketingSecretMismatch"}', value: 1 }
          - { labels: '{alertname="TicketingCertificateEnds"}', value: 1 }
          - { labels: '{alertname="TicketingTenantAtQuota"}', value: 1 }

  - name: a plan without a learner and a learner without a plan, across a failover
    interval: 1m
    input_series:
      - { series: 'ticketing_leading{job="ticketing-plan",instance="a"}', values: 1x9 0x10 }
      - { series: 'ticketing_leading{job="ticketing-plan",instance="b"}', values: 0x9 1x10 }
      - { series: 'ticketing_membership_change_pending{job="ticketing-plan",instance="a"}', values: 1x20 }
      - { series: 'ticketing_membership_change_pending{job="ticketing-plan",instance="b"}', values: 1x20 }
      - { series: 'ticketing_leading{job="ticketing-learner",instance="a"}', values: 1x20 }
      - { series: 'ticketing_learners{job="ticketing-learner",instance="a"}', values: 1x20 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="TicketingMembershipChangeStuck",alertstate="firing"})
        eval_time: 16m
        exp_samples: [{ labels: '{}', value: 2 }]

  - name: of two upgrades, one has stopped halfway
    interval: 4m
    input_series:
      - { series: 'ticketing_build_info{job="ticketing-mixed",instance="a",version="1"}', values: 1x365 }
      - { series: 'ticketing_build_info{job="ticketing-mixed",instance="b",version="2"}', values: 1x365 }
      - { series: 'ticketing_build_info{job="ticketing-done",instance="a",version="2"}', values: 1x365 }
      - { series: 'ticketing_build_info{job="ticketing-done",instance="b",version="1"}', values: 1x300 stale }
      - { series: 'ticketing_build_info{job="ticketing-done",instance="b",version="2"}', values: _x301 1x64 }
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="TicketingUpgradeUnfinished",alertstate="firing"})
        eval_time: 24h5m
        exp_samples:
          - { labels: '{job="ticketing-mixed"}', value: 1 }

  - name: one event log stalls and another drops events
    interval: 1m
    input_series:
      - { series: 'ticketing_event_log_stalled{job="ticketing",instance="a"}', values: 1x5 }
      - { series: 'ticketing_event_log_dropped_total{job="ticketing",instance="b"}', values: 0x2 9x2 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="TicketingEventLogFailing",alertstate="firing"})
        eval_time: 5m
        exp_samples: [{ labels: '{}', value: 2 }]

  - name: all servers are up, but there is no leader
    interval: 1m
    input_series:
      - { series: 'up{job="ticketing",instance="a"}', values: 1x10 }
      - { series: 'up{job="ticketing",instance="b"}', values: 1x10 }
      - { series: 'ticketing_leading{job="ticketing",instance="a"}', values: 1x4 0x6 }
      - { series: 'ticketing_leading{job="ticketing",instance="b"}', values: 0x10 }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 5m, exp_samples: [] }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - labels: 'ALERTS{alertname="TicketingNoLeader",alertstate="firing",job="ticketing",severity="critical"}'
            value: 1

  - name: a leader without a quorum
    interval: 1m
    input_series:
      - { series: 'ticketing_leading{job="ticketing",instance="a"}', values: 1 0 }
      - { series: 'ticketing_degraded{job="ticketing",instance="a",reason="quorum_lost"}', values: 0 1 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples:
          - { labels: '{alertname="TicketingQuorumLost"}', value: 1 }

  - name: no server is reachable
    interval: 1m
    input_series:
      - { series: 'up{job="ticketing",instance="a"}', values: 0x10 }
      - { series: 'up{job="ticketing",instance="b"}', values: 0x10 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="TicketingNoLeader"}', value: 1 }
          - { labels: '{alertname="TicketingDown"}', value: 2 }

  - name: a serving cluster with every warning condition
    interval: 1m
    input_series:
      - { series: 'up{job="ticketing",instance="a"}', values: 1x60 }
      - { series: 'ticketing_leading{job="ticketing",instance="a"}', values: 1x60 }
      - { series: 'ticketing_role{job="ticketing",instance="c",role="blank"}', values: 1x60 }
      - { series: 'ticketing_degraded{job="ticketing",instance="b",reason="disk_stalled"}', values: 1x60 }
      - { series: 'ticketing_degraded{job="ticketing",instance="b",reason="log_regression"}', values: 1x60 }
      - { series: 'ticketing_degraded{job="ticketing",instance="b",reason="quorum_lost"}', values: 1x60 }
      - { series: 'ticketing_degraded{job="ticketing",instance="b",reason="features_disabled"}', values: 1x60 }
      - { series: 'ticketing_degraded{job="ticketing",instance="b",reason="member_misconfigured"}', values: 1x60 }
      - { series: 'ticketing_degraded{job="ticketing",instance="b",reason="replication_stalled"}', values: 1x60 }
      - { series: 'ticketing_member_silence_seconds{job="ticketing",instance="a",member="b"}', values: 0+60x60 }
      - { series: 'ticketing_member_lag_entries{job="ticketing",instance="a",member="b"}', values: 0+1000x60 }
      - { series: 'ticketing_leader_changes_total{job="ticketing",instance="a"}', values: 0+1x60 }
      - { series: 'process_start_time_seconds{job="ticketing",instance="a"}', values: 1x40 2x4 3x4 4x10 }
      - { series: 'ticketing_commit_duration_seconds_bucket{job="ticketing",instance="a",le="0.5"}', values: 0+90x60 }
      - { series: 'ticketing_commit_duration_seconds_bucket{job="ticketing",instance="a",le="1"}', values: 0+100x60 }
      - { series: 'ticketing_commit_duration_seconds_bucket{job="ticketing",instance="a",le="+Inf"}', values: 0+100x60 }
      - { series: 'ticketing_disk_available_bytes{job="ticketing",instance="a"}', values: 99x60 }
      - { series: 'ticketing_disk_size_bytes{job="ticketing",instance="a"}', values: 1000x60 }
      - { series: 'ticketing_fsync_duration_seconds_bucket{job="ticketing",instance="a",le="0.1"}', values: 0+90x60 }
      - { series: 'ticketing_fsync_duration_seconds_bucket{job="ticketing",instance="a",le="0.2"}', values: 0+100x60 }
      - { series: 'ticketing_fsync_duration_seconds_bucket{job="ticketing",instance="a",le="+Inf"}', values: 0+100x60 }
      - { series: 'ticketing_expirations_total{job="ticketing",instance="a"}', values: 0+1x60 }
      - { series: 'ticketing_not_held_total{job="ticketing",instance="a"}', values: 0+1x60 }
      - { series: 'ticketing_accept_failures_total{job="ticketing",instance="a"}', values: 0x55 1x5 }
      # Expires in 13 days.
      - series: 'ticketing_certificate_expiry_timestamp_seconds{job="ticketing",instance="a",setting="tls-cert"}'
        values: 1126800x60
      - { series: 'ticketing_errors_total{job="ticketing",instance="a",reason="auth_failed"}', values: 0+1x60 }
      - { series: 'ticketing_holders{job="ticketing",instance="a"}', values: 81x60 }
      - { series: 'ticketing_held_locks_max{job="ticketing",instance="a"}', values: 100x60 }
      - { series: 'ticketing_waiters{job="ticketing",instance="a"}', values: 81x60 }
      - { series: 'ticketing_waiters_max{job="ticketing",instance="a"}', values: 100x60 }
      - { series: 'ticketing_places{job="ticketing",instance="a"}', values: 81x60 }
      - { series: 'ticketing_places_max{job="ticketing",instance="a"}', values: 100x60 }
      - { series: 'ticketing_tombstones{job="ticketing",instance="a"}', values: 81x60 }
      - { series: 'ticketing_tombstones_max{job="ticketing",instance="a"}', values: 100x60 }
      - { series: 'ticketing_connections{job="ticketing",instance="a"}', values: 81x60 }
      - { series: 'ticketing_connections_max{job="ticketing",instance="a"}', values: 100x60 }
      - { series: 'ticketing_unauthenticated_connections{job="ticketing",instance="a"}', values: 81x60 }
      - { series: 'ticketing_unauthenticated_connections_max{job="ticketing",instance="a"}', values: 100x60 }
      - { series: 'process_open_fds{job="ticketing",instance="a"}', values: 81x60 }
      - { series: 'process_max_fds{job="ticketing",instance="a"}', values: 100x60 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 60m
        exp_samples:
          - { labels: '{alertname="TicketingRestarts"}', value: 1 }
          - { labels: '{alertname="TicketingNotInCluster"}', value: 1 }
          - { labels: '{alertname="TicketingMemberSilent"}', value: 1 }
          - { labels: '{alertname="TicketingMemberLags"}', value: 1 }
          - { labels: '{alertname="TicketingLeaderChanges"}', value: 1 }
          - { labels: '{alertname="TicketingCommitsSlow"}', value: 1 }
          - { labels: '{alertname="TicketingDiskSlow"}', value: 1 }
          - { labels: '{alertname="TicketingDiskNearlyFull"}', value: 1 }
          - { labels: '{alertname="TicketingLeasesRunOut"}', value: 1 }
          - { labels: '{alertname="TicketingLateReleases"}', value: 1 }
          # One for each limit.
          - { labels: '{alertname="TicketingLimitNear"}', value: 7 }
          - { labels: '{alertname="TicketingAcceptFailures"}', value: 1 }
          - { labels: '{alertname="TicketingCertificateEnds"}', value: 1 }
          - { labels: '{alertname="TicketingWrongSecret"}', value: 1 }
          - { labels: '{alertname="TicketingNodeIsolated"}', value: 1 }
          - { labels: '{alertname="TicketingDiskStalled"}', value: 1 }
          - { labels: '{alertname="TicketingLogRegression"}', value: 1 }
          - { labels: '{alertname="TicketingFeaturesDisabled"}', value: 1 }
          - { labels: '{alertname="TicketingMemberMisconfigured"}', value: 1 }
          - { labels: '{alertname="TicketingReplicationStalled"}', value: 1 }

  - name: a full disk stops two nodes, which then fail at every start until space is freed
    interval: 10s
    input_series:
      - { series: 'ticketing_leading{job="ticketing",instance="a"}', values: 1x130 }
      # Only one scrape shows the shortage, between two evaluations.
      - { series: 'up{job="ticketing",instance="b"}', values: 1x4 0x115 1x9 }
      - { series: 'ticketing_disk_available_bytes{job="ticketing",instance="b"}', values: 500x3 0 stale _x115 500x9 }
      - { series: 'ticketing_disk_size_bytes{job="ticketing",instance="b"}', values: 1000x4 stale _x115 1000x9 }
      # No scrape shows it.
      - { series: 'up{job="ticketing",instance="c"}', values: 1x4 0x115 1x9 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: [{ labels: '{alertname="TicketingDiskNearlyFull"}', value: 1 }]
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: &disk_full_and_down
          - { labels: '{alertname="TicketingDiskNearlyFull"}', value: 1 }
          - { labels: '{alertname="TicketingDown"}', value: 2 }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 20m, exp_samples: *disk_full_and_down }
      - { expr: ALERTS, eval_time: 21m, exp_samples: [] }

  - name: a restarted pod is briefly isolated
    interval: 15s
    input_series:
      - { series: 'ticketing_leading{job="ticketing",instance="a"}', values: 1x20 }
      - { series: 'ticketing_degraded{job="ticketing",instance="b",reason="quorum_lost"}', values: 0x6 1x2 0x8 }
    alert_rule_test:
      - { eval_time: 2m, alertname: TicketingNodeIsolated, exp_alerts: [] }

  - name: only sustained failures of waits and handshakes count
    interval: 1m
    input_series:
      - { series: 'ticketing_leading{job="ticketing",instance="a"}', values: 1x30 }
      - { series: 'ticketing_failed_waits_total{job="ticketing",instance="a"}', values: 0+11x30 }
      - { series: 'ticketing_grants_total{job="ticketing",instance="a"}', values: 0+89x30 }
      - { series: 'ticketing_tls_rejections_total{job="ticketing",instance="a"}', values: 0+11x30 }
      - { series: 'ticketing_sessions_total{job="ticketing",instance="a"}', values: 0+7x30 }
      - { series: 'ticketing_leading{job="ticketing-burst",instance="a"}', values: 1x30 }
      - { series: 'ticketing_failed_waits_total{job="ticketing-burst",instance="a"}', values: 0x14 500+500x2 1500x13 }
      - { series: 'ticketing_grants_total{job="ticketing-burst",instance="a"}', values: 0x30 }
      - { series: 'ticketing_tls_rejections_total{job="ticketing-burst",instance="a"}', values: 0x14 500+500x2 1500x13 }
      - { series: 'ticketing_sessions_total{job="ticketing-burst",instance="a"}', values: 0x30 }
      - { series: 'ticketing_leading{job="ticketing-rare",instance="a"}', values: 1x30 }
      - { series: 'ticketing_failed_waits_total{job="ticketing-rare",instance="a"}', values: 0+0.5x30 }
      - { series: 'ticketing_grants_total{job="ticketing-rare",instance="a"}', values: 0x30 }
      - { series: 'ticketing_tls_rejections_total{job="ticketing-rare",instance="a"}', values: 0+0.5x30 }
      - { series: 'ticketing_sessions_total{job="ticketing-rare",instance="a"}', values: 0x30 }
    promql_expr_test:
      - expr: max by (alertname, job) (max_over_time(ALERTS{alertstate="firing"}[30m]))
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="TicketingWaitsTimingOut",job="ticketing"}', value: 1 }
          - { labels: '{alertname="TicketingTlsHandshakesFailing",job="ticketing"}', value: 1 }

  - name: outages behind a healthy leader page, and similar conditions do not
    interval: 1m
    input_series:
      - { series: 'ticketing_leading{job="client-cert",instance="a"}', values: 1x20 }
      - { series: 'ticketing_certificate_expiry_timestamp_seconds{job="client-cert",instance="a",setting="tls-cert"}', values: 60x20 }
      - { series: 'ticketing_leading{job="peer-cert",instance="a"}', values: 1x20 }
      - { series: 'ticketing_certificate_expiry_timestamp_seconds{job="peer-cert",instance="a",setting="peer-tls-cert"}', values: 60x20 }
      - { series: 'ticketing_leading{job="held",instance="a"}', values: 1x20 }
      - { series: 'ticketing_busy_responses_total{job="held",instance="a",reason="max_held"}', values: 0+9x20 }
      - { series: 'ticketing_leading{job="only-tenant",instance="a"}', values: 1x20 }
      - { series: 'ticketing_held_locks_max{job="only-tenant",instance="a"}', values: 9x20 }
      - { series: 'ticketing_tenant_quota{job="only-tenant",instance="a",tenant="t",resource="held"}', values: 9x20 }
      - { series: 'ticketing_tenant_rejected_total{job="only-tenant",instance="a",tenant="t",resource="held"}', values: 0+9x20 }
      - { series: 'ticketing_leading{job="one-quota",instance="a"}', values: 1x20 }
      - { series: 'ticketing_held_locks_max{job="one-quota",instance="a"}', values: 9x20 }
      - { series: 'ticketing_tenant_quota{job="one-quota",instance="a",tenant="t",resource="held"}', values: 4x20 }
      - { series: 'ticketing_tenant_rejected_total{job="one-quota",instance="a",tenant="t",resource="held"}', values: 0+9x20 }
      - { series: 'ticketing_leading{job="connections",instance="a"}', values: 1x20 }
      - { series: 'ticketing_connections{job="connections",instance="a"}', values: 9x20 }
      - { series: 'ticketing_connections_max{job="connections",instance="a"}', values: 9x20 }
      - { series: 'ticketing_leading{job="files",instance="a"}', values: 1x20 }
      - { series: 'ticketing_accept_failures_total{job="files",instance="a"}', values: 0+9x20 }
      - { series: 'ticketing_leading{job="wrong-ca",instance="a"}', values: 1x20 }
      - { series: 'ticketing_tls_rejections_total{job="wrong-ca",instance="a"}', values: 0+9x20 }
      - { series: 'ticketing_sessions_total{job="wrong-ca",instance="a"}', values: 0x20 }
      - { series: 'ticketing_grants_total{job="wrong-ca",instance="a"}', values: 0+9x20 }
      - { series: 'ticketing_leading{job="wrong-secret",instance="a"}', values: 1x20 }
      - { series: 'ticketing_errors_total{job="wrong-secret",instance="a",reason="auth_failed"}', values: 0+9x20 }
      - { series: 'ticketing_sessions_total{job="wrong-secret",instance="a"}', values: 0x20 }
      - { series: 'ticketing_grants_total{job="wrong-secret",instance="a"}', values: 0x20 }
      - { series: 'ticketing_leading{job="old-ca",instance="a"}', values: 1x20 }
      - { series: 'ticketing_certificate_expiry_timestamp_seconds{job="old-ca",instance="a",setting="peer-tls-ca"}', values: 60x20 }
      - { series: 'ticketing_leading{job="hot-key",instance="a"}', values: 1x20 }
      - { series: 'ticketing_busy_responses_total{job="hot-key",instance="a",reason="max_waiters_per_key"}', values: 0+9x20 }
      - { series: 'ticketing_leading{job="burst",instance="a"}', values: 1x20 }
      - { series: 'ticketing_busy_responses_total{job="burst",instance="a",reason="max_held"}', values: 0x5 500x14 }
      - { series: 'ticketing_tls_rejections_total{job="burst",instance="a"}', values: 0x5 500x14 }
      - { series: 'ticketing_sessions_total{job="burst",instance="a"}', values: 0x20 }
      - { series: 'ticketing_leading{job="scanner",instance="a"}', values: 1x20 }
      - { series: 'ticketing_errors_total{job="scanner",instance="a",reason="auth_failed"}', values: 0+9x20 }
      - { series: 'ticketing_sessions_total{job="scanner",instance="a"}', values: 0x20 }
      - { series: 'ticketing_grants_total{job="scanner",instance="a"}', values: 0+9x20 }
      - { series: 'ticketing_leading{job="one-client",instance="a"}', values: 1x20 }
      - { series: 'ticketing_tls_rejections_total{job="one-client",instance="a"}', values: 0+9x20 }
      - { series: 'ticketing_sessions_total{job="one-client",instance="a"}', values: 0+1x20 }
      - { series: 'ticketing_leading{job="follower",instance="b"}', values: 1x20 }
      - { series: 'ticketing_leading{job="follower",instance="a"}', values: 0x20 }
      - { series: 'ticketing_certificate_expiry_timestamp_seconds{job="follower",instance="a",setting="tls-cert"}', values: 60x20 }
      - { series: 'ticketing_accept_failures_total{job="follower",instance="a"}', values: 0+9x20 }
    promql_expr_test:
      - expr: max by (alertname, job) (max_over_time(ALERTS{alertstate="firing",severity="critical"}[20m]))
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="TicketingCertificateExpired",job="client-cert"}', value: 1 }
          - { labels: '{alertname="TicketingCertificateExpired",job="peer-cert"}', value: 1 }
          - { labels: '{alertname="TicketingLimitReached",job="held"}', value: 1 }
          - { labels: '{alertname="TicketingLimitReached",job="only-tenant"}', value: 1 }
          - { labels: '{alertname="TicketingLimitReached",job="connections"}', value: 1 }
          - { labels: '{alertname="TicketingLimitReached",job="files"}', value: 1 }
          - { labels: '{alertname="TicketingClientsLockedOut",job="wrong-ca"}', value: 1 }
          - { labels: '{alertname="TicketingClientsLockedOut",job="wrong-secret"}', value: 1 }

  - name: a stuck job is named if Prometheus may see its name
    interval: 1m
    input_series:
      - { series: 'ticketing_oldest_hold_age_seconds{job="ticketing",instance="a"}', values: 3600+60x5 }
      - { series: 'ticketing_oldest_hold_info{job="ticketing",instance="a",holder="backup@db3[42]"}', values: 1x5 }
      - { series: 'ticketing_oldest_hold_age_seconds{job="ticketing-remote",instance="a"}', values: 3600+60x5 }
      - { series: 'ticketing_oldest_hold_info{job="ticketing-remote",instance="a"}', values: 1x5 }
    promql_expr_test:
      - { expr: 'ALERTS{alertname="TicketingJobStuck",alertstate="firing"}', eval_time: 0m, exp_samples: [] }
    alert_rule_test:
      - eval_time: 5m
        alertname: TicketingJobStuck
        exp_alerts:
          - exp_labels: { severity: warning, job: ticketing, holder: "backup@db3[42]" }
            exp_annotations:
              summary: A job has held its lock for too long
              description: backup@db3[42] has held a lock of ticketing for 1h 5m 0s. The leader's status page names the key.
              runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingjobstuck
          - exp_labels: { severity: warning, job: ticketing-remote }
            exp_annotations:
              summary: A job has held its lock for too long
              description: A client has held a lock of ticketing-remote for 1h 5m 0s. The leader's status page names the key.
              runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingjobstuck
