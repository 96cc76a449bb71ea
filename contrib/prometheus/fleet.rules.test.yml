rule_files: [fleet.rules.yml]
evaluation_interval: 1m

tests:
  # A gate rotation without problems causes no alert. Machines use the old token only during
  # the roll step, which takes an hour.
  - interval: 1m
    input_series:
      - {series: 'fleet_gate_retiring_uses_total{caller="machine"}', values: '0+20x60 1200x60'}
      - {series: 'fleet_gate_retiring_uses_total{caller="unknown"}', values: '0x120'}
      - {series: 'fleet_rotation_step{kind="gate",step="roll"}', values: '1x60 0x60'}
      - {series: 'fleet_rotation_step{kind="gate",step="prove"}', values: '0x60 1x60'}
      - {series: 'fleet_rotation_step{kind="gate",step="narrow"}', values: '0x120'}
      - {series: 'fleet_rotation_step_age_seconds{kind="gate"}', values: '0+60x60 0+60x60'}
      - {series: 'fleet_rotation_age_seconds{kind="gate"}', values: '0+60x120'}
    alert_rule_test:
      - {eval_time: 1m, alertname: FleetRetiringGateInUse}
      - {eval_time: 30m, alertname: FleetRetiringGateInUse}
      - {eval_time: 59m, alertname: FleetRetiringGateInUse}
      - {eval_time: 62m, alertname: FleetRetiringGateInUse}
      - {eval_time: 66m, alertname: FleetRetiringGateInUse}
      - {eval_time: 70m, alertname: FleetRetiringGateInUse}
      - {eval_time: 119m, alertname: FleetRetiringGateInUse}
      - {eval_time: 119m, alertname: FleetRotationLeftWide}

  # A forgotten cron job uses the old token once an hour.
  - interval: 1m
    input_series:
      - {series: 'fleet_gate_retiring_uses_total{caller="machine"}', values: '100x120'}
      - {series: 'fleet_gate_retiring_uses_total{caller="unknown"}', values: '5x80 6x40'}
      - {series: 'fleet_rotation_step{kind="gate",step="roll"}', values: '1x60 0x60'}
      - {series: 'fleet_rotation_step{kind="gate",step="prove"}', values: '0x60 1x60'}
      - {series: 'fleet_rotation_step{kind="gate",step="narrow"}', values: '0x120'}
      - {series: 'fleet_rotation_step_age_seconds{kind="gate"}', values: '0+60x60 0+60x60'}
    alert_rule_test:
      - {eval_time: 79m, alertname: FleetRetiringGateInUse}
      - eval_time: 82m
        alertname: FleetRetiringGateInUse
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The old gate token is still in use.
              description: "fleet rotate gate --status names the machines, and the endpoints that unknown callers requested. The rotation waits until they stop, or until you exclude machines with --leave."
      - {eval_time: 95m, alertname: FleetRetiringGateInUse}

  # The rotation of the gate token has been running for more than three days, and causes an
  # alert. The rotation of the trust roots is new and causes none.
  - interval: 1m
    input_series:
      - {series: 'fleet_rotation_age_seconds{kind="gate"}', values: '0+60x5000'}
      - {series: 'fleet_rotation_age_seconds{kind="trust"}', values: '0x5000'}
    alert_rule_test:
      - {eval_time: 71h, alertname: FleetRotationLeftWide}
      - eval_time: 74h
        alertname: FleetRotationLeftWide
        exp_alerts:
          - exp_labels: {severity: warning, kind: gate}
            exp_annotations:
              summary: "The gate rotation has been running for 3d 2h 0m 0s."
              description: "Until it ends, the old and the new value are both accepted. fleet rotate gate --status names what it waits for. Continue with --resume, exclude machines with --leave, or cancel with --abort."

  # Some machines cannot rotate. Absent machines cause no alert.
  - interval: 1m
    input_series:
      - {series: 'fleet_rotations_pending{state="requested"}', values: '7x120'}
      - {series: 'fleet_rotations_pending{state="staged"}', values: '1x120'}
      - {series: 'fleet_rotations_pending{state="stuck"}', values: '0x30 2x90'}
    alert_rule_test:
      - {eval_time: 29m, alertname: FleetCredentialRotationStuck}
      - {eval_time: 45m, alertname: FleetCredentialRotationStuck}
      - eval_time: 65m
        alertname: FleetCredentialRotationStuck
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "2 machines send checks but cannot rotate their credentials."
              description: "fleet ls --blocker credential_unwritable lists machines that cannot write their credential. fleet show names the reason for each other machine."

  # First, one in ten checks comes from a clock that is wrong by an hour. Then all clocks
  # are right within ten seconds.
  - interval: 1m
    input_series:
      - {series: 'fleet_clock_skew_seconds_bucket{way="ahead",le="60"}', values: '0+90x120'}
      - {series: 'fleet_clock_skew_seconds_bucket{way="behind",le="60"}', values: '0+90x120'}
      - {series: 'fleet_clock_skew_seconds_count{way="ahead"}', values: '0+100x120'}
      - {series: 'fleet_clock_skew_seconds_count{way="behind"}', values: '0+100x120'}
    alert_rule_test:
      - eval_time: 50m
        alertname: FleetClocksDiffer
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The clocks of some machines differ from the plane's clock by more than a minute.
              description: "fleet ls --blocker clock_skew lists these machines. If it lists all machines, the plane's clock is wrong."
  - interval: 1m
    input_series:
      - {series: 'fleet_clock_skew_seconds_bucket{way="ahead",le="60"}', values: '0+100x120'}
      - {series: 'fleet_clock_skew_seconds_count{way="ahead"}', values: '0+100x120'}
    alert_rule_test:
      - {eval_time: 100m, alertname: FleetClocksDiffer}

  # Renewal stops working. Sleeping machines whose certificate has expired do not count.
  - interval: 1m
    input_series:
      - {series: 'fleet_machine_certificates_overdue', values: '0x20 30x40'}
      - {series: 'fleet_machine_certificate_remaining_seconds_count', values: '100x60'}
    alert_rule_test:
      - {eval_time: 19m, alertname: FleetCertificatesNotRenewed}
      - eval_time: 40m
        alertname: FleetCertificatesNotRenewed
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "The certificates of 30 machines expire within an hour."
              description: "They should have been renewed by now. planed ca show says whether the intermediate CA is still valid."

  # A healthy fleet with --certificate-life 1h raises no alert, although every certificate
  # expires within an hour.
  - interval: 1m
    input_series:
      - {series: 'fleet_healthy', values: '1x180'}
      - {series: 'fleet_machines_by_presence{presence="present"}', values: '100x180'}
      - {series: 'fleet_checks_total{standing="current"}', values: '0+200x180'}
      - {series: 'fleet_machine_certificate_remaining_seconds_bucket{le="0"}', values: '0x180'}
      - {series: 'fleet_machine_certificate_remaining_seconds_bucket{le="3600"}', values: '100x180'}
      - {series: 'fleet_machine_certificate_remaining_seconds_count', values: '100x180'}
      - {series: 'fleet_machine_certificates_overdue', values: '0x180'}
    promql_expr_test:
      - {eval_time: 3h, expr: 'count_over_time(ALERTS[3h])', exp_samples: []}

  # At first, all machines sleep, as their labels allow. They wake up after 10 minutes. After 20
  # minutes, the gate rejects them all, and two minutes later they are absent.
  - interval: 1m
    input_series:
      - {series: 'fleet_machines_by_presence{presence="present"}', values: '0x9 100x11 0x20'}
      - {series: 'fleet_problems{kind="silent",severity="critical"}', values: '0x21 100x20'}
      - {series: 'fleet_gate_refused_total', values: '0x19 0+200x22'}
    alert_rule_test:
      - {eval_time: 9m, alertname: FleetLockedOut}
      - {eval_time: 21m, alertname: FleetLockedOut}
      - eval_time: 24m
        alertname: FleetLockedOut
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: No machine can check in.
              description: "The plane is running, but every machine is absent. For the cause, run: fleet overview"

  # The store cannot write, the plane refuses requests, the gate refuses everyone, a machine
  # uses an old credential, and somebody guesses credentials.
  - interval: 1m
    input_series:
      - {series: 'fleet_store_write_error', values: '0x10 1x290'}
      - {series: 'fleet_requests_shed_total', values: '0x10 0+60x290'}
      - {series: 'fleet_checks_failed_total', values: '0x10 0+60x290'}
      - {series: 'fleet_gate_refused_total', values: '0x10 0+60x290'}
      - {series: 'fleet_checks_total{standing="current"}', values: '0+100x300'}
      - {series: 'fleet_checks_total{standing="behind"}', values: '0x10 0+1x290'}
      - {series: 'fleet_checks_total{standing="unauthorized"}', values: '0x10 0+50x290'}
    alert_rule_test:
      - {eval_time: 9m, alertname: FleetStoreCannotWrite}
      - {eval_time: 9m, alertname: FleetGateTurnsAway}
      - {eval_time: 9m, alertname: FleetChecksUnauthorized}
      - {eval_time: 60m, alertname: FleetSupersededCredential}
      - eval_time: 13m
        alertname: FleetStoreCannotWrite
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: The plane cannot write its store.
              description: "The plane still responds to checks, but cannot save changes. Run planed status on the plane's host to see the reason. Usually the disk is full."
      - eval_time: 40m
        alertname: FleetPlaneSheds
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The plane refuses requests because it is overloaded.
              description: "It refuses 1 requests per second. Machines try again later, and are not shown as absent right away."
      - eval_time: 40m
        alertname: FleetChecksFail
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: The plane cannot process checks.
              description: "1 checks per second fail because of the store."
      - eval_time: 40m
        alertname: FleetGateTurnsAway
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The plane refuses requests because of a wrong gate token.
              description: "600 requests in ten minutes. planed status shows when this started. Machines that lost the gate token fetch it again by themselves. A wrong --gate-token-file must be corrected by a person."
      - eval_time: 40m
        alertname: FleetChecksUnauthorized
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: Many checks have an unknown credential.
              description: "Somebody may be guessing credentials, or the plane was started with the wrong store."
      - eval_time: 200m
        alertname: FleetSupersededCredential
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: A machine uses an old credential.
              description: "The machine was restored from a backup, or somebody else has its old secret. fleet show says when the old credential was last used."

  # A reboot causes no alert. Then a machine stays down, and another one fails its health check.
  - interval: 1m
    input_series:
      - {series: 'fleet_problems{kind="down",severity="critical"}', values: '1x5 0x14 1x40'}
      - {series: 'fleet_problems{kind="health_failing",severity="critical"}', values: '0x20 1x40'}
      - {series: 'fleet_problems{kind="silent",severity="critical"}', values: '1x60'}
    alert_rule_test:
      - {eval_time: 15m, alertname: FleetNeedsAttention}
      - eval_time: 35m
        alertname: FleetNeedsAttention
        exp_alerts:
          - exp_labels: {severity: critical, kind: down}
            exp_annotations:
              summary: Something of the kind down needs attention.
              description: "For the names and the remedy, run: fleet overview"
          - exp_labels: {severity: critical, kind: health_failing}
            exp_annotations:
              summary: Something of the kind health_failing needs attention.
              description: "For the names and the remedy, run: fleet overview"

  # A short silence causes no alert. Then two machines stay silent, and one stays blocked.
  - interval: 1m
    input_series:
      - {series: 'fleet_problems{kind="silent",severity="critical"}', values: '1x5 0x14 2x40'}
      - {series: 'fleet_machines_by_state{state="blocked"}', values: '0x20 1x40'}
      - {series: 'fleet_machines_by_state{state="stopped"}', values: '7x60'}
    alert_rule_test:
      - {eval_time: 15m, alertname: FleetMachinesSilent}
      - {eval_time: 40m, alertname: FleetMachinesBlocked}
      - eval_time: 35m
        alertname: FleetMachinesSilent
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: Machines are absent, although nobody has stopped them.
              description: "Silent machines: 2. To list them, run: fleet ls --lifecycle unknown"
      - eval_time: 55m
        alertname: FleetMachinesBlocked
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: Machines do not accept work.
              description: "Blocked machines: 1. To list them, run: fleet ls --readiness blocked"

  # Of three replicas, one stops and one loses its database.
  - interval: 1m
    input_series:
      - {series: 'fleet_healthy{instance="a"}', values: '1x30'}
      - {series: 'fleet_healthy{instance="b"}', values: '1x10 stale'}
      - {series: 'fleet_healthy{instance="c"}', values: '1x10 0x20'}
    alert_rule_test:
      - {eval_time: 12m, alertname: FleetPlaneDown}
      - {eval_time: 12m, alertname: FleetPlaneUnhealthy}
      - eval_time: 20m
        alertname: FleetPlaneDown
        exp_alerts:
          - exp_labels: {severity: critical, instance: b}
            exp_annotations:
              summary: A planed does not report its metrics.
              description: "Run systemctl status planed on its host."
      - eval_time: 20m
        alertname: FleetPlaneUnhealthy
        exp_alerts:
          - exp_labels: {severity: critical, instance: c}
            exp_annotations:
              summary: A planed cannot write to its database, or its certificate has expired.
              description: "Its /healthz answers with 503. planed status names the reason."

  - interval: 1m
    input_series:
      - {series: 'fleet_expiring{kind="certificate"}', values: '1x30'}
      - {series: 'fleet_expiring{kind="token"}', values: '0x30'}
    alert_rule_test:
      - eval_time: 15m
        alertname: FleetExpiresSoon
        exp_alerts:
          - exp_labels: {severity: warning, kind: certificate}
            exp_annotations:
              summary: "Something of the kind certificate expires soon, or has expired."
              description: "planed status names it and the date."

  # PostgreSQL is down for ten minutes, and no alert blames the disk.
  - interval: 1m
    input_series:
      - {series: 'fleet_problems{instance="a",kind="database_unavailable",severity="critical"}', values: '0x5 1x9 0x10'}
      - {series: 'fleet_store_write_error{instance="a"}', values: '0x5 1x11 0x8'}
    alert_rule_test:
      - {eval_time: 10m, alertname: FleetStoreCannotWrite}
      - {eval_time: 17m, alertname: FleetStoreCannotWrite}
      - eval_time: 10m
        alertname: FleetDatabaseUnavailable
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: A planed cannot use its PostgreSQL database.
              description: "It rejects all machines and users until the database is back. Check PostgreSQL and the network to it. planed status shows the error."

  # Depot a restarts, b dies, c hangs, and the plane's own depot stops. Another target is no depot.
  - interval: 1m
    input_series:
      - {series: 'up{instance="a"}', values: '1x5 0 1x130'}
      - {series: 'fleet_depot_connections_limit{instance="a"}', values: '4096x5 stale 4096x130'}
      - {series: 'up{instance="b"}', values: '1x10 0x130'}
      - {series: 'fleet_depot_connections_limit{instance="b"}', values: '4096x10 stale'}
      - {series: 'fleet_depot_healthy{instance="c"}', values: '1x10 0x130'}
      - {series: 'fleet_problems{kind="depot_down",severity="critical"}', values: '0x10 1x130'}
      - {series: 'up{instance="other"}', values: '0x140'}
    alert_rule_test:
      - {eval_time: 7m, alertname: FleetDepotDown}
      - {eval_time: 2h, alertname: FleetNeedsAttention}
      - eval_time: 2h
        alertname: FleetDepotDown
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: The depot is down.
              description: "Files, releases and shells without SSH do not work. Run systemctl status depotd on its host."
          - exp_labels: {severity: critical, instance: b}
            exp_annotations:
              summary: The depot is down.
              description: "Files, releases and shells without SSH do not work. Run systemctl status depotd on its host."
          - exp_labels: {severity: critical, instance: c}
            exp_annotations:
              summary: The depot is down.
              description: "Files, releases and shells without SSH do not work. Run systemctl status depotd on its host."

  # A depot fills up and refuses files, while strangers are denied.
  - interval: 1m
    input_series:
      - {series: 'fleet_depot_nearly_full', values: '0x5 1x30'}
      - {series: 'fleet_depot_refusals_total{reason="full"}', values: '0x5 0+1x30'}
      - {series: 'fleet_depot_refusals_total{reason="denied"}', values: '0+9x35'}
    alert_rule_test:
      - eval_time: 30m
        alertname: FleetDepotNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The depot is nearly full.
              description: "Run fleet depot show. Free space on the depot's disk, or raise MAX_GIB."
      - eval_time: 30m
        alertname: FleetDepotRefuses
        exp_alerts:
          - exp_labels: {severity: warning, reason: full}
            exp_annotations:
              summary: "The depot refuses requests: full."
              description: "It has reached a limit, or has an internal error. Run fleet depot show, and journalctl -u depotd on its host."
